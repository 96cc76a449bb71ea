package machine

import "time"

// Pace holds the current check-in interval and the adjustments that keep machines' presence accurate under
// changing load. A checkinterval.Pacer recomputes it while the plane runs. A published Pace is immutable.
type Pace struct {
	CheckInInterval time.Duration // the interval that this plane sends to machines
	LongestInterval time.Duration // the longest interval that a machine may still be using
	// AlreadyAbsent prevents absent machines from appearing present again when the timeout (Policy.AbsenceTimeout) is raised.
	// AlreadyAbsent.AdjustedAt is when the timeout was raised. Machines that last checked in before
	// AlreadyAbsent.LastCheckInCutoff had already timed out.
	AlreadyAbsent PresenceAdjustment
	// OverloadGrace keeps machines present while an overloaded plane refuses their check-ins. It applies to machines that
	// last checked in at or after OverloadGrace.LastCheckInCutoff. Their silence is measured from OverloadGrace.AdjustedAt,
	// the time of the latest refusal.
	OverloadGrace PresenceAdjustment
}

// PresenceAdjustment holds the two times that define Pace.AlreadyAbsent or Pace.OverloadGrace. AdjustedAt is when the
// adjustment of presence was made. LastCheckInCutoff is compared with a machine's last check-in, to decide whether the
// adjustment applies to that machine. The zero value has no effect.
type PresenceAdjustment struct {
	LastCheckInCutoff time.Time `json:"check"`
	AdjustedAt        time.Time `json:"at"`
}

// adjustAbsentAt applies p.AlreadyAbsent and p.OverloadGrace to "end", the time at which a machine would otherwise become absent.
func (p *Pace) adjustAbsentAt(end, last, now time.Time, silence time.Duration) time.Time {
	// Ignore p.AlreadyAbsent if it lies in the future. The clock was then set back, and even new check-ins would look too
	// old.
	if last.Before(p.AlreadyAbsent.LastCheckInCutoff) && now.After(p.AlreadyAbsent.AdjustedAt) {
		if end.After(p.AlreadyAbsent.AdjustedAt) {
			return p.AlreadyAbsent.AdjustedAt
		}
		return end
	}
	if graceEnd := p.OverloadGrace.AdjustedAt.Add(silence); graceEnd.After(end) && !last.Before(p.OverloadGrace.LastCheckInCutoff) && !last.After(now) {
		return graceEnd
	}
	return end
}

// pace returns the current Pace, or nil if the interval is fixed.
func (p Policy) pace() *Pace {
	if p.perMachinePace != nil || p.LivePace == nil {
		return p.perMachinePace
	}
	return p.LivePace.Load()
}

// CurrentInterval returns the interval that the plane sends to machines.
func (p Policy) CurrentInterval() time.Duration {
	if pace := p.pace(); pace != nil {
		return pace.CheckInInterval
	}
	return p.ConfiguredInterval
}

// LongestInterval returns the longest interval that a machine may still be using. It exceeds CurrentInterval after the
// interval has shrunk, because a machine learns the new interval only at its next check-in.
func (p Policy) LongestInterval() time.Duration {
	if pace := p.pace(); pace != nil {
		return pace.LongestInterval
	}
	return p.ConfiguredInterval
}
