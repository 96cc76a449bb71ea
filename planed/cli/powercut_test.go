package cli

import (
	"os"
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
)

func TestBackupFileIsFlushed(t *testing.T) {
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir := disk.Watch(t.TempDir())
		write := func(f *os.File) error { return f.Truncate(100) }
		if err := createNewFileAtomically(dir+"/backup", "write the backup", write); err != nil {
			t.Fatal(err)
		}
		disk.Require(dir + "/backup")
	})
}
