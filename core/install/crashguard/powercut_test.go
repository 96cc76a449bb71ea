package crashguard

import (
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
)

func TestReturnIsFlushed(t *testing.T) { // R29
	flushtest.Run(t, func(disk *flushtest.Disk) {
		m := newMachine(t)
		disk.Watch(m.data)
		m.ends(5, "2")
		m.wantCurrent(m.older)
		disk.Require(m.path("current"), m.path("held"))
	})
}
