package reserve

import (
	"os"
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
)

func TestWriteIntoSlotIsFlushed(t *testing.T) { // R38
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir := disk.Watch(t.TempDir())
		if err := os.WriteFile(dir+"/slot", make([]byte, 4096), 0o600); err != nil {
			t.Fatal(err)
		}

		if err := writeViaSlot(dir+"/slot", dir+"/journal", []byte("entry")); err != nil {
			t.Fatal(err)
		}
		disk.Require(dir + "/journal")
	})
}
