package check

import (
	"math/rand/v2"
	"time"

	"fleet.example/fleet/agentd/clock"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/backoff"
)

const (
	// baseFloor is the minimum time between two check-ins (R9).
	baseFloor       = 10 * time.Second
	defaultInterval = 30 * time.Second
	// maxFloor is the highest value that the plane can set for the minimum time between check-ins.
	maxFloor = 15 * time.Minute
	// minTestFloor is the shortest time between check-ins that a plane in a test lab can allow.
	minTestFloor = 100 * time.Millisecond
	// minRevokedInterval is the minimum time between a `revoked` answer and the second one that confirms it. The check-ins
	// stop only after that confirmation (R22).
	minRevokedInterval = time.Minute
	labRevokedFactor   = 6 // in a test lab, labRevokedFactor times the minimum time between check-ins replaces minRevokedInterval
)

// pace decides when the next check-in is due. It holds the interval from the last
// answer and the number of failed check-ins since then.
type pace struct {
	interval             time.Duration
	lastReceivedInterval time.Duration // the check-in interval that the plane last requested; 0 before its first answer
	floor                time.Duration
	testFloor            time.Duration
	failures             int
	scattered            bool           // the current wait was chosen at random, up to a whole interval
	kicked               bool           // Loop.Kick has cut the wait short
	rand                 func() float64 // returns a random number in [0, 1)
}

func newPace() pace {
	return pace{interval: defaultInterval, floor: baseFloor, rand: rand.Float64}
}

// answered records the plane's answer and returns the time until the next check-in. If `lab` is true (a test lab), the
// plane may lower the minimum time between check-ins. After an outage, the start of agentd, or a large increase in the
// interval, the wait is a random fraction of the interval. These events can affect many machines at once, and the
// random wait keeps their check-ins from arriving together (R19).
func (p *pace) answered(a *wire.CheckAnswer, lab bool) time.Duration {
	p.testFloor = 0
	least := baseFloor
	if lab && a.TestFloorS > 0 {
		p.testFloor = min(max(seconds(a.TestFloorS), minTestFloor), baseFloor)
		least = p.testFloor
	}

	p.floor = min(max(seconds(a.MinGapS), least), maxFloor)
	p.interval = defaultInterval
	if a.IntervalS > 0 {
		p.interval = seconds(a.IntervalS)
	}

	p.interval = min(max(p.interval, p.floor), wire.MaxCheckInInterval)
	grown := p.testFloor == 0 && p.interval > p.lastReceivedInterval*5/4

	// If Kick cut a random wait short, choose a random wait again. Machines that boot together finish their
	// probes and call Kick at the same time, so their check-ins are still in step.
	p.scattered = p.failures > 0 || grown || (p.scattered && p.kicked)
	p.failures, p.kicked, p.lastReceivedInterval = 0, false, p.interval
	if p.scattered {
		return p.spread(p.floor, p.floor+p.interval)
	}

	return max(p.floor, p.spread(p.interval*95/100, p.interval*105/100))
}

// failed returns the delay before the next attempt. The delay starts near the floor and doubles with each
// failure. It is capped at the interval, so that the machine is not reported as absent.
func (p *pace) failed() time.Duration {
	p.failures++
	most := backoff.Doubled(p.floor, p.failures, p.interval)
	return max(p.floor, p.spread(most/2, most))
}

// asked returns the delay before the next attempt when the plane sent Retry-After. Many machines get that
// header at once, so each adds a random delay of up to one interval.
func (p *pace) asked(after time.Duration) time.Duration {
	p.failures++
	return max(p.floor, after+p.spread(0, p.interval))
}

// refused returns the time until the next attempt after the plane refused a
// credential: about one interval.
func (p *pace) refused() time.Duration {
	p.failures++
	return max(p.floor, p.spread(p.interval*9/10, p.interval*11/10))
}

// doubt returns the time between a first `revoked` answer and the check-in that must confirm it.
func (p *pace) doubt() time.Duration {
	if p.testFloor > 0 {
		return labRevokedFactor * p.testFloor
	}
	return minRevokedInterval
}

// maxClockSyncWait returns how long a check-in may wait for the clock to be synchronized.
func (p *pace) maxClockSyncWait() time.Duration {
	if p.testFloor > 0 {
		return min(clock.MaxSyncWait, labRevokedFactor*p.testFloor)
	}
	return clock.MaxSyncWait
}

func (p *pace) spread(from, to time.Duration) time.Duration {
	return from + time.Duration(p.rand()*float64(to-from))
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }
