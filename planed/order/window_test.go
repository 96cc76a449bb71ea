package order

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestOrderIsStuckAfterThreeWindows(t *testing.T) {
	noon := time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)
	o := Order{State: wire.OrderWaiting, SubmittedAt: noon, ExpiresAt: noon.AddDate(0, 0, 30), Waits: []string{wire.OrderOutsideWindow}}
	o.Terms.Window.Daily, _ = wire.ParseDailyWindow("02:00-04:00")
	for nights, want := range []bool{false, false, false, true} {
		if got := o.Stuck(&wire.Machine{Presence: wire.Present}, noon.AddDate(0, 0, nights)); got != want {
			t.Errorf("after %d nights, stuck is %t", nights, got)
		}
	}
}
