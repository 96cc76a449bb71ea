package order

import (
	"path/filepath"
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
)

func TestJournalIsFlushed(t *testing.T) { // R38
	flushtest.Run(t, func(disk *flushtest.Disk) {
		path := filepath.Join(disk.Watch(t.TempDir()), "journal")
		if err := DiskFile(path).Create([]byte("first")); err != nil {
			t.Fatal(err)
		}
		disk.Require(path)

		if err := DiskFile(path).Replace([]byte("second")); err != nil {
			t.Fatal(err)
		}
		disk.Require(path)
	})
}
