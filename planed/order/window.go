package order

import (
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// missedWindows is the number of windows after which an order that still waits needs attention.
const missedWindows = 3

// Window is the daily window of an order, with what the plane knows of its machine's time of day.
//
// The machine enforces the window. The plane only keeps the order out of the way until then, so that the order holds up
// no later one, takes no place in its batch and costs no traffic. Each claim says the machine's time of day, and a machine
// claims when that shifts. Until the first claim, the window counts as closed, and each check asks for a claim.
type Window struct {
	Daily  wire.DailyWindow `json:"daily"`
	ShiftS int32            `json:"shift_s,omitempty"` // see wire.OrderClaim.DayShiftS
	Known  bool             `json:"known,omitempty"`   // a claim has set ShiftS
}

// unknown reports whether there is a window, and the plane cannot tell when it opens.
func (w Window) unknown() bool { return !w.Daily.IsZero() && !w.Known }

// opensIn returns 0 if the window is open, or if there is none.
func (w Window) opensIn(now time.Time) time.Duration {
	if w.unknown() {
		return Every
	}
	return w.Daily.OpensIn(w.local(now))
}

// local returns what the machine's clock shows at a time.
func (w Window) local(at time.Time) time.Time {
	return at.UTC().Add(time.Duration(w.ShiftS) * time.Second)
}

// after returns the window with what a claim has said.
func (w Window) after(c Claim) Window {
	if w.Daily.IsZero() {
		return w
	}
	return Window{Daily: w.Daily, ShiftS: c.DayShiftS, Known: true}
}

// stuckAfter returns how long an order may wait from a time on, before it needs attention.
func (w Window) stuckAfter(since time.Time) (wait time.Duration) {
	if w.Daily.IsZero() {
		return wire.StuckAfter
	}
	start := w.local(since)
	if w.Daily.Open(start) { // the rest of this opening may be too short
		wait = w.Daily.ClosesIn(start)
	}
	for range missedWindows {
		wait += w.Daily.ClosesIn(start.Add(wait))
	}
	return wait
}

// longClosed reports whether the window closed wire.StuckAfter ago. An order that is still in its download then holds up its
// machine until the next window.
func (w Window) longClosed(now time.Time) bool {
	return w.Known && w.opensIn(now) > 0 && w.opensIn(now.Add(-wire.StuckAfter)) > 0
}
