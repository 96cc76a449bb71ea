package planner

import (
	"slices"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
)

// CheckRemovable is like CheckExists, but also accepts a release whose removal is not complete, or that only machines have.
func CheckRemovable(r *history.Release) error {
	if removal := r.Latest(); removal != nil && (len(r.Revisions) > 1 || len(StillToRemoveFrom(r, removal)) > 0) {
		return nil
	}
	if slices.ContainsFunc(r.Machines, func(m *history.Machine) bool { return keepsLost(r, m, nil) }) {
		return nil
	}
	return r.CheckExists()
}

// StillToRemoveFrom returns the machines that have a removed release or an order for it, and no order that removes it.
func StillToRemoveFrom(r *history.Release, removal *history.Revision) []*history.Machine {
	waits := func(o wire.OrderRecord) bool {
		return history.IsOrderOf(o, r.Name) && releasestate.IsOpen(&o)
	}
	return history.Filter(r.Machines, func(m *history.Machine) bool {
		concerned := m.Installed(r.Name).Version != "" || slices.ContainsFunc(m.Report.Orders, waits)
		return concerned && !m.NeverJoins() && !releasestate.IsOpen(m.OrderFor(removal))
	})
}
