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

func TestDownloadBeyondItsWindowIsStuck(t *testing.T) {
	o := Order{State: wire.OrderRunning, Terms: Terms{Phase: wire.PhaseDownload, Window: Window{Daily: "02:00-04:00", Known: true}}}
	for hour, want := range map[int]bool{3: false, 4: false, 5: true} {
		if got := o.Stuck(&wire.Machine{Presence: wire.Present}, time.Date(2027, 1, 1, hour, 0, 0, 0, time.UTC)); got != want {
			t.Errorf("at %d o'clock, stuck is %t", hour, got)
		}
	}
}
