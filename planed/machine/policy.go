package machine

import (
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/wire"
)

// Floor is the minimum time between two checks of one machine (R9).
const Floor = 10 * time.Second

// Policy determines how often machines check, and after how much silence they count as absent.
type Policy struct {
	Interval  time.Duration // the configured interval; Current returns the effective one
	TestFloor time.Duration // replaces Floor in test labs; otherwise zero
	// Live holds the current interval, and is shared by all copies of the policy. If Live is nil, the interval
	// is fixed.
	Live *atomic.Pointer[Pace]
}

// MinGap is the minimum time between two checks. The plane sends it to the
// machines.
func (p Policy) MinGap() time.Duration {
	if p.TestFloor > 0 {
		return p.TestFloor
	}
	return Floor
}

// Silence is how long a machine stays present after its last check. It allows for
// two lost checks and a slow one, and is at least two minutes (R9).
func (p Policy) Silence() time.Duration { return p.SilenceAt(p.Longest()) }

// SilenceAt returns the value of Silence for the given interval.
func (p Policy) SilenceAt(interval time.Duration) time.Duration {
	return max(12*p.MinGap(), 2*interval+2*p.MinGap())
}

// Flat is how long the old version of a material must be unused before the plane refuses it. It exceeds the
// longest gap between a machine's checks, even if one check is lost.
func (p Policy) Flat() time.Duration { return 2*p.Longest() + p.MinGap() }

// Epoch describes when the plane was down. Opened is when the store was opened. Alive is the last time the
// previous process was known to be running, or zero for a new store. A clock jump or a suspend of the plane's
// host is treated as a restart.
type Epoch struct {
	Opened, Alive time.Time
}

// stepped is how far the wall clock must deviate from the monotonic clock to count as a jump. Smaller
// deviations are routine clock corrections, for example by NTP.
const stepped = 10 * time.Second

// After returns a new epoch if the clock jumped or the host slept between the two times, and e otherwise. Both
// times need a monotonic reading, except in tests.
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

// heardUntil returns the time from which silence is counted. If a machine was
// present when the plane went down, its silence starts when the plane is up again:
// an outage of the plane makes no machine absent (R19).
func (p Policy) heardUntil(last, now time.Time, e Epoch) time.Time {
	// A last check far in the future means that the clock was set back. One that is only slightly ahead comes
	// from a concurrent request.
	future := last.After(now.Add(p.Silence()))
	// If Alive is zero, the previous run did not record when it was last alive. The silence is then counted
	// from the start of this run.
	switch {
	case !future && !last.Before(e.Opened):
		return last
	case e.Alive.IsZero() || e.Alive.Sub(last) <= p.Silence():
		return e.Opened
	case future:
		return e.Opened.Add(-p.Silence()) // the machine was already silent when the clock was set back
	}
	return last
}

// Presence returns "present", "absent" or "never". For an absent machine, absentSince is when it became absent.
func (p Policy) Presence(last, now time.Time, e Epoch) (word string, absentSince time.Time) {
	if last.IsZero() {
		return wire.Never, time.Time{}
	}
	end := p.heardUntil(last, now, e).Add(p.Silence())
	if pace := p.pace(); pace != nil {
		end = pace.adjust(end, last, now, p.Silence())
	}
	if now.After(end) {
		return wire.Absent, end
	}
	return wire.Present, time.Time{}
}

// Stuck reports whether a rotation makes no progress. Its arguments are the time at
// which the rotation was requested or staged, and the time of the last check. If
// the machine is silent, the rotation is not stuck: it waits for the machine.
func (p Policy) Stuck(since, heard time.Time) bool {
	return !since.IsZero() && heard.Sub(since) > p.Silence()
}
