package planner

import (
	"cmp"
	"slices"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
)

// The plane holds the orders of a version that is unhealthy everywhere, because no command runs when a machine returns. The
// planner only marks the orders that are exempt, and tells the person.

// healthOf returns the evidence about each version, by number. Only the plane remembers the machines that left a failing
// version, so that fact comes from the orders that it holds.
func healthOf(r *history.Release) map[int64]releasestate.Health {
	all := map[int64]releasestate.Health{}
	for _, m := range r.Machines {
		if m.IsRetired() {
			continue
		}
		has := m.Installed(r.Name)
		health := all[has.Number]
		health.Fails = health.Fails || releasestate.FailsCheck(has)
		health.Passes = health.Passes || !releasestate.FailsCheck(has)
		all[has.Number] = health
		for _, o := range m.WaitingFor(r.Name) {
			health := all[o.Release.Number]
			health.LeftFailing = health.LeftFailing || slices.Contains(o.WaitsFor, wire.OrderWaitsHealth)
			all[o.Release.Number] = health
		}
	}
	return all
}

// isUrgent returns wire.OrderBasis.Urgent.
func (d *Delivery) isUrgent(m *history.Machine) bool {
	return d.Version.IsRollback() || d.Typed.NamesMachine(m) || (d.again != nil && d.again.NamesMachine(m))
}

// Halt is a version whose orders the plane holds, because of releasestate.Health.Holds.
type Halt struct {
	Version string
	Waiting []string  // the names of the machines
	Back    *BackHint // nil if there is no rollback
	CanSync bool      // fleet release sync --again installs the version all the same
}

func findHalts(r *history.Release) (halts []Halt) {
	waiting := map[*history.Revision][]string{}
	for _, m := range r.Machines {
		for _, o := range m.WaitingFor(r.Name) {
			if slices.Contains(o.WaitsFor, wire.OrderWaitsHealth) && !slices.Contains(o.WaitsFor, wire.OrderWaitsRelease) && !m.IsRetired() {
				v := r.RevisionOf(o)
				waiting[v] = append(waiting[v], m.DisplayName())
			}
		}
	}
	for _, v := range r.Revisions {
		if names := waiting[v]; names != nil {
			halts = append(halts, Halt{v.Version, names, cmp.Or(hintBack(r, v), hintBackByName(r, names...)), r.HasRings && history.IsGood(v)})
		}
	}
	return halts
}
