package order

import (
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// clockSkewThreshold is the difference between the clocks from which an order names clock_skew as its reason for waiting.
const clockSkewThreshold = time.Minute

// Clocks is one moment by the machine's clock and by the plane's. Either can be wrong: a board without a battery boots in
// 1970, and a stolen plane says what it likes. A time limit must therefore hold by both (R37).
type Clocks struct{ Machine, Plane time.Time }

// UsesOnlyPlaneClock reports whether only the plane's clock judges the order. That is so for a full signer's repairs, which include
// relays and removals of keys, because a repair is the way to set the machine's clock (R43).
func UsesOnlyPlaneClock(o *wire.Order, by wire.Signer) bool {
	return o.Repair && by.Kind() == wire.SignerFull
}

func (r *Runner) clocks() Clocks {
	now := r.Now()
	if r.PlaneNow == nil {
		return Clocks{now, now}
	}
	return Clocks{now, r.PlaneNow()}
}

// clocksFor returns the clocks that judge an order.
func (r *Runner) clocksFor(o *wire.Order, by wire.Signer) Clocks {
	c := r.clocks()
	if UsesOnlyPlaneClock(o, by) {
		c.Machine = c.Plane
	}
	return c
}

func (c Clocks) withinSkewThreshold() bool { return c.Machine.Sub(c.Plane).Abs() < clockSkewThreshold }

// Earliest returns the time that both clocks have reached.
func (c Clocks) Earliest() time.Time {
	if c.Machine.Before(c.Plane) {
		return c.Machine
	}
	return c.Plane
}

// checkBefore returns nil if neither clock has reached the limit. The refusal has the given code. If only the machine's clock
// has reached the limit, the order waits instead, because it can still run when somebody sets that clock.
func (c Clocks) checkBefore(limit time.Time, code string) error {
	switch {
	case !c.Plane.Before(limit):
		return refusedError(code)
	case c.Machine.Before(limit):
		return nil
	case c.withinSkewThreshold():
		return refusedError(code)
	}
	return waitingError(wire.CodeClockSkew)
}

// checkReached returns nil if both clocks have reached the time.
func (c Clocks) checkReached(notBefore time.Time) error {
	switch {
	case !c.Earliest().Before(notBefore):
		return nil
	case c.Plane.Before(notBefore), notBefore.Sub(c.Machine) <= wire.ClockSkewRetryDelay:
		return waitingError(wire.OrderNotBefore)
	}
	return waitingError(wire.CodeClockSkew)
}
