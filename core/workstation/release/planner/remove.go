package planner

import (
	"slices"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
)

// CheckSomethingToRemove returns an error if fleet release rm has nothing to remove. Unlike CheckExists, it accepts a release
// whose removal is unfinished, or that the depot lost while machines still run it.
func CheckSomethingToRemove(r *history.Release) error {
	if removal := r.LatestVersionChange(); removal != nil && (len(r.Revisions) > 1 || len(MachinesNeedingRemoval(r, removal)) > 0) {
		return nil
	}
	if slices.ContainsFunc(r.TeamMachines, func(m *history.Machine) bool { return runsLostVersion(r, m, nil) }) {
		return nil
	}
	return r.CheckExists()
}

// MachinesNeedingRemoval returns the machines that need an order for a release's removal: they have the release or an open
// order for it, and no removal is pending for them.
func MachinesNeedingRemoval(r *history.Release, removal *history.Revision) []*history.Machine {
	waits := func(o wire.OrderRecord) bool {
		return history.IsOrderOf(o, r.Name) && releasestate.IsOrderOpen(&o)
	}
	return history.Filter(r.TeamMachines, func(m *history.Machine) bool {
		concerned := m.InstalledVersion(r.Name).Version != "" || slices.ContainsFunc(m.Report.Orders, waits)
		return concerned && !m.IsAdmissionExpired() && !releasestate.IsOrderOpen(m.LatestOrderFor(removal))
	})
}
