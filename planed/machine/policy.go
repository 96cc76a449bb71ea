package machine

import (
	"cmp"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// IntervalFloor is the minimum time between two check-ins of one machine (R9).
const IntervalFloor = 10 * time.Second

// Policy determines how often machines check in, and after how much silence they count as absent.
type Policy struct {
	ConfiguredInterval time.Duration // the configured interval; CurrentInterval returns the effective one
	TestMinInterval    time.Duration // replaces IntervalFloor in test labs; otherwise zero
	// TestMinAbsenceTimeout replaces the lower limit of AbsenceTimeout in test labs; otherwise zero. Machines of a lab
	// check in often, but a busy computer can delay them for many intervals.
	TestMinAbsenceTimeout time.Duration
	// LivePace holds the current interval, and is shared by all copies of the policy. If LivePace is nil, the interval
	// is fixed.
	LivePace       *atomic.Pointer[Pace]
	perMachinePace *Pace // replaces LivePace in the policy for one machine (see WithOwnInterval)
}

// MinInterval is the minimum time between two check-ins. The plane sends it to the
// machines.
func (p Policy) MinInterval() time.Duration {
	if p.TestMinInterval > 0 {
		return p.TestMinInterval
	}
	return IntervalFloor
}

// AbsenceTimeout is how long a machine stays present after its last check-in. It allows for
// two lost check-ins and a slow one, and is at least two minutes (R9).
func (p Policy) AbsenceTimeout() time.Duration { return p.AbsenceTimeoutFor(p.LongestInterval()) }

// AbsenceTimeoutFor returns the value of AbsenceTimeout for the given interval.
func (p Policy) AbsenceTimeoutFor(interval time.Duration) time.Duration {
	least := cmp.Or(p.TestMinAbsenceTimeout, 12*p.MinInterval())
	return max(least, 2*interval+2*p.MinInterval())
}

// RotationQuietPeriod returns how long a rotation waits after the last use of the old version before rejecting that version.
// The wait is long enough for every running machine to check in, even if one check-in is lost.
func (p Policy) RotationQuietPeriod() time.Duration { return 2*p.LongestInterval() + p.MinInterval() }

// Epoch describes the plane's most recent downtime. StoreOpenedAt is when the store was opened. DowntimeStartedAt is the last time
// the previous process was known to be running, or zero for a new store. A clock jump, a pause of the process or
// a suspend of the plane's host is treated as a restart.
type Epoch struct {
	StoreOpenedAt, DowntimeStartedAt time.Time
}

// clockJumpThreshold is how far the wall clock must deviate from the monotonic clock to count as a jump. Smaller
// deviations are routine clock corrections, for example by NTP.
const clockJumpThreshold = 10 * time.Second

// AfterClockJump returns a new epoch if the clock jumped or the host was suspended between the times "seen" and "now".
// Otherwise, it returns e. Both times need a monotonic clock reading, except in tests.
func (e Epoch) AfterClockJump(seen, now time.Time) Epoch {
	return e.afterClockDrift(seen.Round(0), now.Round(0).Sub(seen.Round(0)), now.Sub(seen))
}

// afterClockDrift implements AfterClockJump. It takes the elapsed time on the wall clock (wall) and on the monotonic clock
// (ran).
func (e Epoch) afterClockDrift(seen time.Time, wall, ran time.Duration) Epoch {
	if by := wall - ran; by < clockJumpThreshold && by > -clockJumpThreshold {
		return e
	}
	return Epoch{StoreOpenedAt: seen.Add(wall), DowntimeStartedAt: seen.Add(ran)}
}

// absenceTimeoutStart returns the time at which a machine's absence timeout starts, normally its last check-in. If the
// machine was present when the plane went down, the timeout starts when the plane came back, so that an outage
// does not mark machines absent (R19).
func (p Policy) absenceTimeoutStart(last, now time.Time, e Epoch) time.Time {
	// A last check-in far in the future means that the clock was set back. One that is only slightly ahead comes
	// from a concurrent request.
	future := last.After(now.Add(p.AbsenceTimeout()))
	switch {
	case !future && !last.Before(e.StoreOpenedAt):
		return last
	case e.DowntimeStartedAt.IsZero() || e.DowntimeStartedAt.Sub(last) <= p.AbsenceTimeout():
		// The machine was present when the plane went down, or the time of the outage is unknown.
		return e.StoreOpenedAt
	case future:
		return e.StoreOpenedAt.Add(-p.AbsenceTimeout()) // the machine was already absent when the clock was set back
	}
	return last
}

// Presence returns "present", "absent" or "never". For an absent machine, absentSince is when it became absent.
func (p Policy) Presence(last, now time.Time, e Epoch) (word string, absentSince time.Time) {
	if last.IsZero() {
		return wire.Never, time.Time{}
	}
	end := p.absenceTimeoutStart(last, now, e).Add(p.AbsenceTimeout())
	if pace := p.pace(); pace != nil {
		end = pace.adjustAbsentAt(end, last, now, p.AbsenceTimeout())
	}
	if now.After(end) {
		return wire.Absent, end
	}
	return wire.Present, time.Time{}
}

// IsRotationStuck reports whether a machine keeps checking in without completing its credential rotation. "since" is when
// the rotation was requested or staged, and lastCheckIn is the time of the last check-in. Time since that check-in is
// ignored, so going offline does not make a rotation stuck.
func (p Policy) IsRotationStuck(since, lastCheckIn time.Time) bool {
	return !since.IsZero() && lastCheckIn.Sub(since) > p.AbsenceTimeout()
}
