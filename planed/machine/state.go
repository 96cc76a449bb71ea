package machine

import (
	"slices"
	"sort"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// Traits is a bit set of the facts that, together with presence, determine a machine's State. Traits change
// only when the row does, so a store can index them.
type Traits uint8

const (
	saidRunning Traits = 1 << iota
	saidStopping
	hasBlocker
	hasFreshProbe
	cloneSuspected
	// TraitsLimit is higher than every value of Traits.
	TraitsLimit
)

// Traits returns the traits of the row.
func (r *Row) Traits() (t Traits) {
	if r.Reported.SaidLifecycle == wire.ReportedStopping {
		t |= saidStopping
	} else if r.Reported.SaidLifecycle != "" {
		t |= saidRunning
	}

	if slices.ContainsFunc(r.Reported.Blockers, func(b wire.Blocker) bool { return b.Severity == wire.SeverityBlock }) {
		t |= hasBlocker
	}
	if !r.Reported.ProbedAt.IsZero() && !r.Reported.ProbesStale {
		t |= hasFreshProbe
	}
	if r.CloneSuspected {
		t |= cloneSuspected
	}

	return t
}

// State is the state of a machine as people see it. The fields take the same values as in wire.Machine.
type State struct {
	Presence, Lifecycle, Readiness string
	AcceptsWork, CloneSuspected    bool
}

// State returns the state of a machine with these traits and this presence.
func (t Traits) State(presence string) State {
	s := State{Presence: presence, Lifecycle: wire.LifecycleNever, Readiness: wire.ReadinessUnknown, CloneSuspected: t&cloneSuspected != 0}
	switch {
	case t&saidStopping != 0:
		s.Lifecycle = wire.LifecycleStopped
	case t&saidRunning != 0 && presence == wire.Absent:
		s.Lifecycle = wire.LifecycleUnknown // the plane cannot know why the machine is silent (R12)
	case t&saidRunning != 0:
		s.Lifecycle = wire.LifecycleRunning
	}

	if t&hasBlocker != 0 {
		s.Readiness = wire.Blocked
	} else if t&hasFreshProbe != 0 {
		s.Readiness = wire.Ready
	}

	isUp := presence == wire.Present && s.Lifecycle == wire.LifecycleRunning
	s.AcceptsWork = isUp && s.Readiness == wire.Ready && !s.CloneSuspected
	return s
}

// PresenceCutoff returns a cutoff time, in whole microseconds: a machine is present if its last check-in is at or after
// the cutoff. This saves a store from calling Presence for every machine. The store must still call Presence for a
// machine whose last check-in is dated in the future.
func (p Policy) PresenceCutoff(now time.Time, e Epoch) time.Time {
	return time.UnixMicro(int64(sort.Search(int(now.UnixMicro()), func(micros int) bool {
		presence, _ := p.Presence(time.UnixMicro(int64(micros)), now, e)
		return presence == wire.Present
	})))
}
