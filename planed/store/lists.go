package store

import (
	"context"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

// Lists is the part of a store that selects and counts machines. Only ReadMachines reads rows. The other
// methods use an index. All methods leave out deleted machines, and see every change that completed before the
// call.
type Lists interface {
	// FindMachines returns up to limit selected machines, sorted by name and ID. For the first page, "after" is
	// zero. For later pages, it is the last result of the previous page. A machine that is renamed between
	// calls can appear twice or not at all.
	FindMachines(ctx context.Context, sel Selection, after wire.MachineSortKey, limit int) ([]wire.MachineSortKey, error)
	// ReadMachines calls f for each machine in keys, in order. It skips machines that no longer match sel. No
	// transaction or lock is held while f runs.
	ReadMachines(ctx context.Context, sel Selection, keys []wire.MachineSortKey, f func(*machine.Row) error) error
	// MachineStats counts the selected machines. If label is not empty, it also counts them for each
	// value of this label.
	MachineStats(ctx context.Context, sel Selection, label string) (MachineStats, error)
	// CompleteLabels returns up to limit completions for prefix, sorted. If prefix contains "=", they are existing
	// labels in the form KEY=VALUE. Otherwise, they are existing label keys.
	CompleteLabels(ctx context.Context, prefix string, limit int) ([]string, error)
}

// Selection selects machines. A machine must match every field that is not zero.
type Selection struct {
	Name           string // the exact name
	NameOrIDPrefix string // the start of the name or of the ID
	NamePrefix     string // the start of the name
	Owner          string
	Labels         wire.Selector
	Blocker        string // the code of a blocker of any severity
	AgentVersion   string

	Presence, Lifecycle, Readiness string
	AcceptsWork                    *bool
	CloneSuspected                 bool

	// Policy and Now are used to compute each machine's presence.
	Policy machine.Policy
	Now    time.Time
}

// Matches reports whether a row matches the selection. It is the reference implementation: an index must give
// the same result.
func (s *Selection) Matches(r *machine.Row, e machine.Epoch) bool {
	presence, _ := s.Policy.WithOwnInterval(r.Reported.OwnInterval).Presence(r.LastCheckIn, s.Now, e)
	if r.Deleted != nil || !s.matchesName(r) {
		return false
	}
	if s.Blocker != "" && !slices.Contains(r.IndexedBlockerCodes(), s.Blocker) {
		return false
	}

	matchesFields := matchesFilter(s.Owner, r.Owner) && matchesFilter(s.AgentVersion, r.Reported.Version)
	return matchesFields && s.Labels.Match(r.Labels) && s.MatchesState(r.Traits().State(presence))
}

func (s *Selection) matchesName(r *machine.Row) bool {
	matchesNameOrID := strings.HasPrefix(r.Name, s.NameOrIDPrefix) || strings.HasPrefix(r.ID, s.NameOrIDPrefix)
	return matchesFilter(s.Name, r.Name) && strings.HasPrefix(r.Name, s.NamePrefix) && matchesNameOrID
}

// MatchesState is like Matches, but checks only the conditions on the machine's state.
func (s *Selection) MatchesState(st machine.State) bool {
	if !machine.BlockerApplies(s.Blocker, st.Presence) {
		return false
	}
	if s.AcceptsWork != nil && *s.AcceptsWork != st.AcceptsWork {
		return false
	}
	if s.CloneSuspected && !st.CloneSuspected {
		return false
	}
	return matchesFilter(s.Presence, st.Presence) && matchesFilter(s.Lifecycle, st.Lifecycle) && matchesFilter(s.Readiness, st.Readiness)
}

func matchesFilter(want, have string) bool { return want == "" || want == have }

// MaxGroups limits the length of MachineStats.ByLabelValue and of MachineStats.MachinesByBlocker.
const MaxGroups = 1000

// MachineStats holds statistics on the selected machines.
type MachineStats struct {
	Counts
	// MachinesByBlocker maps each blocker code, including warnings, to the number of machines that report it.
	MachinesByBlocker map[string]int
	// ByLabelValue has the counts for each value of the label passed to Lists.MachineStats. Ungrouped counts the machines
	// that are in no group, because they lack the label or because their value did not fit within the limit of MaxGroups
	// groups.
	ByLabelValue map[string]*Counts
	Ungrouped    Counts
}

// AddBlocker counts n machines with this presence under one of their machine.Row.IndexedBlockerCodes.
func (s *MachineStats) AddBlocker(code, presence string, n int) {
	fits := len(s.MachinesByBlocker) < MaxGroups || s.MachinesByBlocker[code] > 0
	if fits && code != machine.SessionsIndexCode && machine.BlockerApplies(code, presence) {
		s.MachinesByBlocker[code] += n
	}
}

// Counts holds the number of machines in each state.
type Counts wire.MachineCounts

// Add adds n machines in state s to the counts.
func (c *Counts) Add(s machine.State, n int) {
	add := func(count *int, applies bool) {
		if applies {
			*count += n
		}
	}

	c.All += n
	add(&c.Present, s.Presence == wire.Present)
	add(&c.Absent, s.Presence == wire.Absent)
	add(&c.NeverCheckedIn, s.Presence == wire.Never)
	add(&c.Silent, s.Lifecycle == wire.LifecycleUnknown)
	add(&c.Stopped, s.Lifecycle == wire.LifecycleStopped)
	add(&c.Blocked, s.Readiness == wire.Blocked)
	add(&c.SuspectedClones, s.CloneSuspected)
	add(&c.Accepting, s.AcceptsWork)
}
