package authorizedkeys

import (
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
)

func TestNewSSHDirectoryIsFlushed(t *testing.T) {
	flushtest.Run(t, func(disk *flushtest.Disk) {
		path := Path(disk.Watch(t.TempDir()))
		if err := write(path, "keys\n"); err != nil {
			t.Fatal(err)
		}
		disk.Require(path)
	})
}
