package machine

import "time"

// Pace holds the current check-in interval and the adjustments that keep machines' presence accurate under
// changing load. A checkinterval.Pacer recomputes it while the plane runs. A published Pace is immutable.
type Pace struct {
	Interval        time.Duration // the interval that this plane sends to machines
	LongestInterval time.Duration // the longest interval that a machine may still be using
	// AbsentBefore prevents absent machines from appearing present again when the timeout (Policy.AbsenceTimeout) is raised.
	// AbsentBefore.At is when the timeout was raised. Machines that last checked in before AbsentBefore.Check had already
	// timed out.
	AbsentBefore Cutoff
	// Grace keeps machines present while an overloaded plane refuses their check-ins. It applies to machines that
	// last checked in at or after Grace.Check. Their silence is measured from Grace.At, the time of the latest
	// refusal.
	Grace Cutoff
}

// Cutoff holds the two times that define Pace.AbsentBefore or Pace.Grace. At is when the adjustment of presence was made.
// Check is compared with a machine's last check-in, to decide whether the adjustment applies to that machine. The zero
// value has no effect.
type Cutoff struct {
	Check time.Time `json:"check"`
	At    time.Time `json:"at"`
}

// adjustAbsentAt applies p.AbsentBefore and p.Grace to "end", the time at which a machine would otherwise become absent.
func (p *Pace) adjustAbsentAt(end, last, now time.Time, silence time.Duration) time.Time {
	// Ignore p.AbsentBefore if it lies in the future. The clock was then set back, and even new check-ins would look too
	// old.
	if last.Before(p.AbsentBefore.Check) && now.After(p.AbsentBefore.At) {
		if end.After(p.AbsentBefore.At) {
			return p.AbsentBefore.At
		}
		return end
	}
	if graceEnd := p.Grace.At.Add(silence); graceEnd.After(end) && !last.Before(p.Grace.Check) && !last.After(now) {
		return graceEnd
	}
	return end
}

// pace returns the current Pace, or nil if the interval is fixed.
func (p Policy) pace() *Pace {
	if p.ownPace != nil || p.LivePace == nil {
		return p.ownPace
	}
	return p.LivePace.Load()
}

// CurrentInterval returns the interval that the plane sends to machines.
func (p Policy) CurrentInterval() time.Duration {
	if pace := p.pace(); pace != nil {
		return pace.Interval
	}
	return p.Interval
}

// LongestInterval returns the longest interval that a machine may still be using. It exceeds CurrentInterval after the
// interval has shrunk, because a machine learns the new interval only at its next check-in.
func (p Policy) LongestInterval() time.Duration {
	if pace := p.pace(); pace != nil {
		return pace.LongestInterval
	}
	return p.Interval
}
