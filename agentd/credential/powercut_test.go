package credential

import (
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
)

func TestCredentialIsFlushed(t *testing.T) { // R20, R21, R26
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir := disk.Watch(t.TempDir())
		if err := Replace(Dir(dir), "credential", []byte("secret")); err != nil {
			t.Fatal(err)
		}
		disk.Require(dir + "/credential")
	})
}
