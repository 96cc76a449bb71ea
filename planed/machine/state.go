package machine

import (
	"slices"
	"sort"
	"time"

	"fleet.example/fleet/core/wire"
)

// Traits are the facts of a row that decide its State, together with its presence. They change only
// when the row changes, so a store can keep them in an index.
type Traits uint8

const (
	saidRunning Traits = 1 << iota
	saidStopping
	hasBlocker
	probed
	suspected
	// TraitsLimit is higher than every value of Traits.
	TraitsLimit
)

// Traits returns the traits of the row.
func (r *Row) Traits() (t Traits) {
	if r.Told.Said == wire.SaidStopping {
		t |= saidStopping
	} else if r.Told.Said != "" {
		t |= saidRunning
	}
	if slices.ContainsFunc(r.Told.Blockers, func(b wire.Blocker) bool { return b.Severity == wire.SeverityBlock }) {
		t |= hasBlocker
	}
	if !r.Told.ProbedAt.IsZero() && !r.Told.Stale {
		t |= probed
	}
	if r.CloneSuspected {
		t |= suspected
	}
	return t
}

// State has the states that people see, with the values of wire.Machine.
type State struct {
	Presence, Lifecycle, Readiness string
	Accepting, CloneSuspected      bool
}

// State returns the state of a machine with these traits and this presence.
func (t Traits) State(presence string) State {
	s := State{Presence: presence, Lifecycle: wire.LifecycleNever, Readiness: wire.ReadinessUnknown, CloneSuspected: t&suspected != 0}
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
	} else if t&probed != 0 {
		s.Readiness = wire.Ready
	}
	s.Accepting = !s.CloneSuspected && presence == wire.Present && s.Lifecycle == wire.LifecycleRunning && s.Readiness == wire.Ready
	return s
}

// PresentSince returns the oldest time of a last check, in whole microseconds, with which a machine
// is present. A store compares many times with the result instead of calling Presence for each.
// Only a time after now still needs Presence.
func (p Policy) PresentSince(now time.Time, e Epoch) time.Time {
	return time.UnixMicro(int64(sort.Search(int(now.UnixMicro()), func(micros int) bool {
		presence, _ := p.Presence(time.UnixMicro(int64(micros)), now, e)
		return presence == wire.Present
	})))
}
