package compat

import "fleet.example/fleet/core/protocol/wire"

// CountInOverview adds a machine of the list to an overview.
//
// It serves the plane of d764ad5, which has no route for the overview.
func CountInOverview(doc *wire.Overview, m wire.Machine) {
	count := func(applies bool, n *int, first *[]wire.MachineSortKey) {
		if !applies {
			return
		}
		*n++
		if first != nil && *n <= wire.MaxOverviewNames {
			*first = append(*first, wire.MachineSortKey{Name: m.Name, ID: m.ID})
		}
	}

	n := &doc.Machines
	n.All++
	count(m.Accepting, &n.Accepting, nil)
	count(m.Presence == wire.Present, &n.Present, nil)
	count(m.Presence == wire.Absent, &n.Absent, nil)
	count(m.Presence == wire.Never, &n.NeverCheckedIn, &doc.NeverCheckedIn)
	count(m.Lifecycle.State == wire.LifecycleStopped, &n.Stopped, nil)
	count(m.Lifecycle.State == wire.LifecycleUnknown, &n.Silent, &doc.Silent)
	count(m.Readiness.State == wire.Blocked, &n.Blocked, &doc.Blocked)
	count(m.CloneSuspected, &n.SuspectedClones, &doc.SuspectedClones)
}
