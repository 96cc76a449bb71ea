package machine

import "time"

// Pace is the part of a Policy that changes while the plane runs. Package pace computes it. A Pace is never
// modified after it was published.
type Pace struct {
	Interval time.Duration // the interval that this plane sends to machines
	Longest  time.Duration // the longest interval that a machine may still follow
	// Lapsed keeps absent machines absent when the presence limit grows. It covers the machines whose last
	// check is before Lapsed.Check. The limit grew at Lapsed.At.
	Lapsed Cutoff
	// Spared keeps present machines present while the plane refuses checks. It covers the machines whose last
	// check is not before Spared.Check. Their silence counts from Spared.At, the time of the latest refusal.
	Spared Cutoff
}

// Cutoff divides the machines by the time of their last check. The zero Cutoff covers no machine.
type Cutoff struct {
	Check time.Time `json:"check"`
	At    time.Time `json:"at"`
}

// adjust corrects the time at which a machine becomes absent.
func (p *Pace) adjust(end, last, now time.Time, silence time.Duration) time.Time {
	// Lapsed.At is in the future if the clock was set back. Lapsed.Check would then cover fresh checks.
	if last.Before(p.Lapsed.Check) && now.After(p.Lapsed.At) {
		if end.After(p.Lapsed.At) {
			return p.Lapsed.At
		}
		return end
	}
	if spared := p.Spared.At.Add(silence); spared.After(end) && !last.Before(p.Spared.Check) && !last.After(now) {
		return spared
	}
	return end
}

// pace returns the current Pace, or nil if the interval is fixed.
func (p Policy) pace() *Pace {
	if p.Live == nil {
		return nil
	}
	return p.Live.Load()
}

// Current returns the interval that the plane sends to machines.
func (p Policy) Current() time.Duration {
	if pace := p.pace(); pace != nil {
		return pace.Interval
	}
	return p.Interval
}

// Longest returns the longest interval that a machine may still follow. It exceeds Current after the interval
// has shrunk, because a machine learns the new interval only at its next check.
func (p Policy) Longest() time.Duration {
	if pace := p.pace(); pace != nil {
		return pace.Longest
	}
	return p.Interval
}
