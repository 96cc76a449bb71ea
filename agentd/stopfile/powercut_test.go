package stopfile

import (
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
)

func TestLatchIsFlushed(t *testing.T) { // R29
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir := disk.Watch(t.TempDir())
		latch := Latch{lasting: dir + "/latch", temporary: t.TempDir() + "/latch"}
		if err := latch.Set(); err != nil {
			t.Fatal(err)
		}
		disk.Require(latch.lasting)

		if err := latch.Clear(); err != nil {
			t.Fatal(err)
		}
		disk.Require(dir)
	})
}
