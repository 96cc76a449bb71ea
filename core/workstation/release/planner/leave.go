package planner

import (
	"cmp"
	"slices"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
)

// versionsDecidingMembership returns the versions that decide which machines belong to the release. A machine that none of them
// selects must leave it. If fleet cannot be sure of those versions, because the release has a gap or is unreadable, it
// returns nil, and no machine leaves.
func versionsDecidingMembership(r *history.Release) history.AssignableVersions {
	if !r.HasNoBlockingGap() || checkReadable(r.AssignableVersions()) != nil {
		return nil
	}
	floor := r.Revision(r.OldestAssignableNumber())
	isTrusted := floor != nil && history.IsGood(floor) && r.TrustOf(floor.Signer) == history.TrustFull
	if floor != nil && !isTrusted {
		return r.VersionsAndPromotions() // ignore the floor, because only a current member's good revision may remove machines
	}
	return r.AssignableVersions()
}

// knowsMembership reports whether fleet can be sure which versions select a machine. If not, it must not take the machine
// out of the release.
func (p *Planner) knowsMembership(m *history.Machine) bool {
	if len(p.versionsDecidingMembership) == 0 || m.IsReplacedOrExpired() {
		return false
	}
	if other := p.PlaneViewByMachine[m.ID]; other != nil && p.assignableVersions.Assign(other) != p.assignableVersions.Assign(m) {
		return false // a colleague may have changed its name or labels, and this workstation is out of date
	}
	// Only a gap after this version matters.
	known := cmp.Or(p.versionsDecidingMembership.Assign(m).Target, p.release.Revision(m.InstalledVersion(p.release.Name).Number))
	return p.release.CheckNoLaterGap(known) == nil
}

func (p *Planner) belongsToRelease(m *history.Machine) bool {
	return p.versionsDecidingMembership.Assign(m).LatestSelecting != nil
}

// orderContradictsSelection reports whether a waiting order contradicts the current selections. Either it installs a
// version that no longer selects the machine, or it removes the release from a machine that is selected again.
func (p *Planner) orderContradictsSelection(m *history.Machine, o wire.OrderRecord) bool {
	switch {
	case !p.knowsMembership(m):
		return false
	case o.Release.IsRemoval():
		return p.belongsToRelease(m) && o.Release.Number == m.InstalledVersion(p.release.Name).Number
	}
	selects := func(v *history.Revision) bool { return v.Mark() == *o.Release && v.Selects(m) }
	return !p.belongsToRelease(m) || !slices.ContainsFunc(p.release.Revisions, selects)
}

// mustLeaveRelease reports whether a machine needs an order to leave the release: it has a version installed, no version
// selects it any more, and it has no such order yet.
func (p *Planner) mustLeaveRelease(m *history.Machine) bool {
	if m.InstalledVersion(p.release.Name).Number == 0 || p.belongsToRelease(m) {
		return false
	}
	if !p.knowsMembership(m) || runsLostVersion(p.release, m, nil) {
		return false
	}
	if isDroppedByRename(p.release, m, p.NameBeforeRename) { // fleet rename warns instead
		return false
	}
	return !slices.ContainsFunc(slices.Concat(m.Report.Orders, m.Report.RepeatInstallOrders), func(o wire.OrderRecord) bool {
		if !history.IsOrderOf(o, p.release.Name) || !o.Release.IsRemoval() {
			return false
		}
		awaitsRetry := releasestate.NeedsManualRetry(&o) && !p.RetryFailed
		return releasestate.IsOrderOpen(&o) || awaitsRetry
	})
}

// MachinesDroppedByOnlyFlag returns the IDs of the machines that a good version with --only takes out of the release. v can be nil.
func MachinesDroppedByOnlyFlag(r *history.Release, v *history.Revision) map[string]bool {
	ids := map[string]bool{}
	if v == nil || !v.KeepsOnlySelected || !history.IsGood(v) {
		return ids
	}
	for _, m := range New(r, SyncRequest{}).MachinesToCrossCheck() {
		if r.AssignableVersions().Assign(m).LatestSelecting == nil {
			ids[m.ID] = true
		}
	}
	return ids
}
