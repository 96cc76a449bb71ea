package checkin

import (
	"math/rand/v2"
	"time"

	"fleet.example/fleet/agentd/clock"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/backoff"
)

const (
	// defaultMinInterval is the minimum time between two check-ins (R9).
	defaultMinInterval = 10 * time.Second
	defaultInterval    = 30 * time.Second
	// highestMinInterval is the highest value that the plane can set for the minimum time between check-ins.
	highestMinInterval = 15 * time.Minute
	// lowestLabInterval is the shortest time between check-ins that a plane in a test lab can allow.
	lowestLabInterval = 100 * time.Millisecond
	// minRevokedInterval is the minimum time between a `revoked` answer and the second one that confirms it. The check-ins
	// stop only after that confirmation (R22).
	minRevokedInterval = time.Minute
	labRevokedFactor   = 6 // in a test lab, labRevokedFactor times the minimum time between check-ins replaces minRevokedInterval
)

// pacer decides when the next check-in is due. It holds the interval from the last
// answer and the number of failed check-ins since then.
type pacer struct {
	interval             time.Duration
	lastReceivedInterval time.Duration // the check-in interval that the plane last requested; 0 before its first answer
	minInterval          time.Duration
	labMinInterval       time.Duration
	consecutiveFailures  int
	lastDelayWasRandom   bool           // the current wait was chosen at random, up to a whole interval
	waitWasCutShort      bool           // Loop.CheckInSoon has cut the wait short
	rand                 func() float64 // returns a random number in [0, 1)
}

func newPacer() pacer {
	return pacer{interval: defaultInterval, minInterval: defaultMinInterval, rand: rand.Float64}
}

// delayAfterSuccess records the plane's answer and returns the time until the next check-in. If `lab` is true (a test lab), the
// plane may lower the minimum time between check-ins. After an outage, the start of agentd, or a large increase in the
// interval, the wait is a random fraction of the interval. These events can affect many machines at once, and the
// random wait keeps their check-ins from arriving together (R19).
func (p *pacer) delayAfterSuccess(a *wire.CheckAnswer, lab bool) time.Duration {
	p.labMinInterval = 0
	least := defaultMinInterval
	if lab && a.TestIntervalFloorS > 0 {
		p.labMinInterval = min(max(seconds(a.TestIntervalFloorS), lowestLabInterval), defaultMinInterval)
		least = p.labMinInterval
	}

	p.minInterval = min(max(seconds(a.MinGapS), least), highestMinInterval)
	p.interval = defaultInterval
	if a.IntervalS > 0 {
		p.interval = seconds(a.IntervalS)
	}

	p.interval = min(max(p.interval, p.minInterval), wire.MaxCheckInInterval)
	grown := p.labMinInterval == 0 && p.interval > p.lastReceivedInterval*5/4

	// If CheckInSoon cut a random wait short, choose a random wait again. Machines that boot together finish their
	// probes and call CheckInSoon at the same time, so their check-ins are still in step.
	mayStillBeInStep := p.lastDelayWasRandom && p.waitWasCutShort
	p.lastDelayWasRandom = p.consecutiveFailures > 0 || grown || mayStillBeInStep
	p.consecutiveFailures, p.waitWasCutShort, p.lastReceivedInterval = 0, false, p.interval
	if p.lastDelayWasRandom {
		return p.randomBetween(p.minInterval, p.minInterval+p.interval)
	}

	return max(p.minInterval, p.randomBetween(p.interval*95/100, p.interval*105/100))
}

// delayAfterFailure returns the delay before the next attempt. The delay starts near the floor and doubles with each
// failure. It is capped at the interval, so that the machine is not reported as absent.
func (p *pacer) delayAfterFailure() time.Duration {
	p.consecutiveFailures++
	most := backoff.Doubled(p.minInterval, p.consecutiveFailures, p.interval)
	return max(p.minInterval, p.randomBetween(most/2, most))
}

// delayForRetryAfter returns the delay before the next attempt when the plane sent Retry-After. Many machines get that
// header at once, so each adds a random delay of up to one interval.
func (p *pacer) delayForRetryAfter(after time.Duration) time.Duration {
	p.consecutiveFailures++
	return max(p.minInterval, after+p.randomBetween(0, p.interval))
}

// delayAfterRefusal returns the time until the next attempt after the plane refused a
// credential: about one interval.
func (p *pacer) delayAfterRefusal() time.Duration {
	p.consecutiveFailures++
	return max(p.minInterval, p.randomBetween(p.interval*9/10, p.interval*11/10))
}

// revokedConfirmDelay returns the time between a first `revoked` answer and the check-in that must confirm it.
func (p *pacer) revokedConfirmDelay() time.Duration {
	if p.labMinInterval > 0 {
		return labRevokedFactor * p.labMinInterval
	}
	return minRevokedInterval
}

// maxClockSyncWait returns how long a check-in may wait for the clock to be synchronized.
func (p *pacer) maxClockSyncWait() time.Duration {
	if p.labMinInterval > 0 {
		return min(clock.MaxSyncWait, labRevokedFactor*p.labMinInterval)
	}
	return clock.MaxSyncWait
}

func (p *pacer) randomBetween(from, to time.Duration) time.Duration {
	return from + time.Duration(p.rand()*float64(to-from))
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }
