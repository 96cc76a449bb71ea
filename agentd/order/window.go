package order

import (
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// localNow returns the time by the machine's clock, in its zone.
func (r *Runner) localNow() time.Time {
	if r.Zone == nil {
		return r.Now().UTC()
	}
	return r.Now().In(r.Zone())
}

// checkWindow returns a NotStartedError unless the order's window is open by both clocks (R37).
func (r *Runner) checkWindow(o *wire.Order) error {
	now, zone := r.clocks(), r.localNow().Location()
	byMachine, byPlane := o.Window.OpensIn(now.Machine.In(zone)), o.Window.OpensIn(now.Plane.In(zone))
	switch wait := max(byMachine, byPlane); {
	case wait == 0:
		return nil
	case min(byMachine, byPlane) > 0, wait <= wire.ClockSkewRetryDelay, now.withinSkewThreshold():
		return waitingError(wire.OrderOutsideWindow)
	}
	return waitingError(wire.CodeClockSkew)
}

// localTimeShift returns the value for wire.OrderClaim.TimeOfDayShiftS, and whether the last claim had another one. It ignores a
// change below clockSkewThreshold, so that a drifting clock causes neither claims nor writes at the plane.
func (r *Runner) localTimeShift() (shift time.Duration, changed bool) {
	_, zone := r.localNow().Zone()
	now := r.clocks()
	shift = (now.Machine.Sub(now.Plane).Round(time.Second) + time.Duration(zone)*time.Second) % (7 * 24 * time.Hour)
	r.mu.Lock()
	defer r.mu.Unlock()
	if (shift - r.lastSentTimeShift).Abs() < clockSkewThreshold {
		return r.lastSentTimeShift, false
	}
	return shift, true
}
