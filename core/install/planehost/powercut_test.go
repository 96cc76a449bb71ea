package planehost

import (
	"path/filepath"
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
)

func TestKeysAndRecordAreFlushed(t *testing.T) { // R6
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir := disk.Watch(t.TempDir())
		if err := storeKey(dir+"/keys/plane", rootKeyFile, []byte("key")); err != nil {
			t.Fatal(err)
		}
		disk.Require(filepath.Join(dir, "keys/plane", rootKeyFile))

		if err := (&SetupRecord{ID: "plane"}).Save(dir); err != nil {
			t.Fatal(err)
		}
		disk.Require(filepath.Join(dir, recordsDir))
	})
}
