package order

import (
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// maxMissedWindows is the number of windows after which an order that still waits needs attention, whatever the reason.
const maxMissedWindows = 3

// Window is an order's daily window, with what the plane knows about its machine's local time.
//
// The machine enforces the window. The plane only holds the order until then, so that it blocks no later order, takes
// no slot in its batch, and causes no traffic. Each claim includes the machine's local time, and the machine sends a
// claim whenever its offset changes. Until the first claim, the window counts as closed, and the plane asks for a claim
// at each check-in.
type Window struct {
	Daily           wire.DailyWindow `json:"daily"`
	LocalTimeShiftS int32            `json:"shift_s,omitempty"` // see wire.OrderClaim.TimeOfDayShiftS
	ShiftKnown      bool             `json:"known,omitempty"`   // a claim has set LocalTimeShiftS
	// MissedAtUnix is the end of an opening in which the machine was busy or blocked, in Unix seconds, or 0. Until that time, it is
	// cleared if the machine becomes free. An older planed drops it.
	MissedAtUnix int64 `json:"missed_at,omitempty"`
	// SkewedUntilUnix is the time, in Unix seconds, until which the window counts as closed because the machine's clocks
	// disagree about it. An older planed drops it.
	SkewedUntilUnix int64 `json:"skewed_until,omitempty"`
}

// isOpeningUnknown reports whether there is a window, and the plane cannot tell when it opens.
func (w Window) isOpeningUnknown() bool { return !w.Daily.IsZero() && !w.ShiftKnown }

// opensIn returns 0 if the window is open, or if there is none.
func (w Window) opensIn(now time.Time) time.Duration {
	if w.isOpeningUnknown() {
		return IdlePollInterval
	}
	opens := w.Daily.OpensIn(w.machineTime(now))
	if w.SkewedUntilUnix != 0 {
		return max(opens, time.Unix(w.SkewedUntilUnix, 0).Sub(now))
	}
	return opens
}

// machineTime returns what the machine's clock shows at a time.
func (w Window) machineTime(at time.Time) time.Time {
	return at.UTC().Add(time.Duration(w.LocalTimeShiftS) * time.Second)
}

// clocksDisagree reports whether the window is open by only one of the two clocks. utcOffset is the machine's wire.FactUTCOffset.
func (w Window) clocksDisagree(utcOffset string, now time.Time) bool {
	zone, err := time.Parse(wire.UTCOffsetLayout, utcOffset)
	if err != nil || !w.ShiftKnown {
		return false
	}
	_, seconds := zone.Zone()
	return w.Daily.IsOpen(w.machineTime(now)) != w.Daily.IsOpen(now.UTC().Add(time.Duration(seconds)*time.Second))
}

// withSkewUntil returns the window after the machine has given its order back for a wrong clock. The order then blocks no other.
func (w Window) withSkewUntil(retryAt time.Time) Window {
	if !w.Daily.IsZero() {
		w.SkewedUntilUnix = retryAt.Unix()
	}
	return w
}

// withShiftFromClaim returns the window updated with the machine's local time from a claim.
func (w Window) withShiftFromClaim(c Claim) Window {
	if w.Daily.IsZero() {
		return w
	}
	w.LocalTimeShiftS = c.LocalTimeShiftS
	w.ShiftKnown = true
	return w
}

// wasMissed reports whether the window has closed while the machine was busy or blocked.
func (w Window) wasMissed(now time.Time) bool {
	return w.MissedAtUnix != 0 && now.Unix() >= w.MissedAtUnix
}

// withMissRecorded returns the window after recording whether the machine itself keeps the order from starting.
func (w Window) withMissRecorded(held bool, now time.Time) Window {
	if !w.ShiftKnown || w.wasMissed(now) {
		return w
	}
	w.MissedAtUnix = 0
	if held && w.opensIn(now) == 0 {
		w.MissedAtUnix = now.Add(w.Daily.ClosesIn(w.machineTime(now))).Unix()
	}
	return w
}

// stuckAfter returns how long an order may wait, starting at "since", before it needs attention. With a window, that is
// until maxMissedWindows full windows have passed.
func (w Window) stuckAfter(since time.Time) (wait time.Duration) {
	if w.Daily.IsZero() {
		return wire.OrderStuckAfter
	}
	start := w.machineTime(since)
	if w.Daily.IsOpen(start) { // the rest of this opening may be too short
		wait = w.Daily.ClosesIn(start)
	}
	for range maxMissedWindows {
		wait += w.Daily.ClosesIn(start.Add(wait))
	}
	return wait
}

// isLongClosed reports whether the window is closed now, and was also closed wire.OrderStuckAfter ago. An order that is still
// downloading then blocks its machine until the next window.
func (w Window) isLongClosed(now time.Time) bool {
	return w.ShiftKnown && w.opensIn(now) > 0 && w.opensIn(now.Add(-wire.OrderStuckAfter)) > 0
}
