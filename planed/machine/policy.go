package machine

import (
	"cmp"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// Floor is the minimum time between two check-ins of one machine (R9).
const Floor = 10 * time.Second

// Policy determines how often machines check in, and after how much silence they count as absent.
type Policy struct {
	Interval  time.Duration // the configured interval; Current returns the effective one
	TestFloor time.Duration // replaces Floor in test labs; otherwise zero
	// TestSilence replaces the lower limit of Silence in test labs; otherwise zero. Machines of a lab check in often, but
	// a busy computer can delay them for many intervals.
	TestSilence time.Duration
	// Live holds the current interval, and is shared by all copies of the policy. If Live is nil, the interval
	// is fixed.
	Live *atomic.Pointer[Pace]
	own  *Pace // replaces Live in the policy for one machine (see For)
}

// MinInterval is the minimum time between two check-ins. The plane sends it to the
// machines.
func (p Policy) MinInterval() time.Duration {
	if p.TestFloor > 0 {
		return p.TestFloor
	}
	return Floor
}

// Silence is how long a machine stays present after its last check-in. It allows for
// two lost check-ins and a slow one, and is at least two minutes (R9).
func (p Policy) Silence() time.Duration { return p.SilenceAt(p.Longest()) }

// SilenceAt returns the value of Silence for the given interval.
func (p Policy) SilenceAt(interval time.Duration) time.Duration {
	least := cmp.Or(p.TestSilence, 12*p.MinInterval())
	return max(least, 2*interval+2*p.MinInterval())
}

// Flat returns how long a rotation waits after the last use of the old version before rejecting that version.
// The wait is long enough for every running machine to check in, even if one check-in is lost.
func (p Policy) Flat() time.Duration { return 2*p.Longest() + p.MinInterval() }

// Epoch describes the plane's most recent downtime. Opened is when the store was opened. Alive is the last time
// the previous process was known to be running, or zero for a new store. A clock jump, a pause of the process or
// a suspend of the plane's host is treated as a restart.
type Epoch struct {
	Opened, Alive time.Time
}

// stepped is how far the wall clock must deviate from the monotonic clock to count as a jump. Smaller
// deviations are routine clock corrections, for example by NTP.
const stepped = 10 * time.Second

// After returns a new epoch if the clock jumped or the host was suspended between the times "seen" and "now".
// Otherwise, it returns e. Both times need a monotonic clock reading, except in tests.
func (e Epoch) After(seen, now time.Time) Epoch {
	return e.afterParts(seen.Round(0), now.Round(0).Sub(seen.Round(0)), now.Sub(seen))
}

// afterParts implements After. It takes the elapsed time on the wall clock (wall) and on the monotonic clock
// (ran).
func (e Epoch) afterParts(seen time.Time, wall, ran time.Duration) Epoch {
	if by := wall - ran; by < stepped && by > -stepped {
		return e
	}
	return Epoch{Opened: seen.Add(wall), Alive: seen.Add(ran)}
}

// silenceStart returns the time at which a machine's absence timeout starts, normally its last check-in. If the
// machine was present when the plane went down, the timeout starts when the plane came back, so that an outage
// does not mark machines absent (R19).
func (p Policy) silenceStart(last, now time.Time, e Epoch) time.Time {
	// A last check-in far in the future means that the clock was set back. One that is only slightly ahead comes
	// from a concurrent request.
	future := last.After(now.Add(p.Silence()))
	switch {
	case !future && !last.Before(e.Opened):
		return last
	case e.Alive.IsZero() || e.Alive.Sub(last) <= p.Silence():
		// The machine was present when the plane went down, or the time of the outage is unknown.
		return e.Opened
	case future:
		return e.Opened.Add(-p.Silence()) // the machine was already absent when the clock was set back
	}
	return last
}

// Presence returns "present", "absent" or "never". For an absent machine, absentSince is when it became absent.
func (p Policy) Presence(last, now time.Time, e Epoch) (word string, absentSince time.Time) {
	if last.IsZero() {
		return wire.Never, time.Time{}
	}
	end := p.silenceStart(last, now, e).Add(p.Silence())
	if pace := p.pace(); pace != nil {
		end = pace.adjust(end, last, now, p.Silence())
	}
	if now.After(end) {
		return wire.Absent, end
	}
	return wire.Present, time.Time{}
}

// Stuck reports whether a machine keeps checking in without completing its credential rotation. "since" is when
// the rotation was requested or staged, and lastCheckIn is the time of the last check-in. Time since that check-in is
// ignored, so going offline does not make a rotation stuck.
func (p Policy) Stuck(since, lastCheckIn time.Time) bool {
	return !since.IsZero() && lastCheckIn.Sub(since) > p.Silence()
}
