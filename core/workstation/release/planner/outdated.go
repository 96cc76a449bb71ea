package planner

import (
	"cmp"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
)

// An order is signed, so it cannot be edited. If the facts behind it change while it waits, such as the machine's
// fleet.window label, a sync cancels it and creates a new one. To make that detectable, the plane stores those facts
// with the order, as its basis (wire.OrderBasis).
//
// Orders from an older fleet, or at an older plane, have no basis. For those, fleet notices a changed window or freeze
// only in the command that changes the label (SyncRequest.ChangedLabelKeys).

// whyOutdated returns the reason to cancel a waiting order, or "" if the order still applies.
func (p *Planner) whyOutdated(m *history.Machine, o wire.OrderRecord) Reason {
	v := p.release.RevisionOf(o)
	changesVersion := o.Release.Number != m.InstalledVersion(p.release.Name).Number
	hasEntry := o.ReleaseBasis != nil && o.ReleaseBasis.EachEntryNumber != 0
	switch {
	case p.orderContradictsSelection(m, o):
		return NotSelected
	case o.Release.IsRemoval():
		return ""
	case v != nil && v.State == history.Cancelled, changesVersion && p.awaitsUnsentRollback(m):
		return VersionCancelled
	case changesVersion && breaksFreeze(p.release, m, *o.Release) && !isHotfix(o, v, m):
		return Frozen
	case p.orderHasStaleEntryName(m, o):
		return ForeignEntry
	case p.ReinstallSelection != nil:
		return Asked
	case hasEntry && wasEntryReplaced(p.release, m, o.ReleaseBasis.EachEntryNumber):
		return ReplacedEntry
	case hasEntry && changesVersion && p.orderHasObsoleteEntry(m, o):
		return ReplacedEntry
	case changesVersion && !p.release.IsInitialSetup(m) && p.orderHasOutdatedWindow(m, o, v):
		return OtherWindow
	case p.authorChangedSinceOrder(o):
		return OtherAuthor
	case releasestate.IsHeldAsOutdated(o):
		return HeldByPlane
	case p.lacksReplacementExemption(m, o):
		return Inherited
	}

	return ""
}

// shouldReplaceEndedOrder reports whether a sync should send a new order in place of one that was cancelled or refused,
// although its code is not wire.OrderOutdated. There are two cases. The command changes the fleet.freeze label, and the
// cancelled order has no basis that would show whether a freeze caused it. Or the version has a new author, so the
// removal of the old author's key may be why the order never ran.
func (p *Planner) shouldReplaceEndedOrder(o wire.OrderRecord) bool {
	lacksReason := o.State == wire.OrderCancelled && o.Code == "" && o.ReleaseBasis == nil
	neverRan := o.State == wire.OrderRefused || o.State == wire.OrderCancelled
	if lacksReason && slices.Contains(p.ChangedLabelKeys, releasestate.FreezeLabel) {
		return true
	}
	return neverRan && p.authorChangedSinceOrder(o)
}

// isHotfix reports whether a user created an order on purpose despite the machine's freeze. v can be nil.
func isHotfix(o wire.OrderRecord, v *history.Revision, m *history.Machine) bool {
	if o.ReleaseBasis != nil {
		return o.ReleaseBasis.IsHotfix
	}
	return overridesFreeze(v, m)
}

// overridesFreeze reports whether a version, which can be nil, was signed as a hotfix for a machine.
func overridesFreeze(v *history.Revision, m *history.Machine) bool {
	if v == nil {
		return false
	}
	byOlderProgram := v.FreezeOverridesMachineIDs == nil && len(v.HotfixReplacesRevisions) > 0
	if slices.Contains(v.FreezeOverridesMachineIDs, m.ID) {
		return true
	}
	return byOlderProgram && v.UserSelection().ListsByName(m)
}

func (p *Planner) orderHasStaleEntryName(m *history.Machine, o wire.OrderRecord) bool {
	if o.ReleaseBasis == nil {
		return p.EntryMovesByMachine[m.ID].FormerNameOrLabel != ""
	}
	if usesMachineNamedEntry(o) {
		return o.ReleaseBasis.EachEntryName != m.Name
	}
	return o.ReleaseBasis.EachEntryName != "" && !m.HasLabel(o.ReleaseBasis.EachEntryName)
}

// orderHasOutdatedWindow reports whether an order has the wrong window, because the machine's fleet.window label changed after
// the order was signed. v can be nil.
func (p *Planner) orderHasOutdatedWindow(m *history.Machine, o wire.OrderRecord, v *history.Revision) bool {
	label := m.Labels[releasestate.WindowLabel]
	hasChanged := slices.Contains(p.ChangedLabelKeys, releasestate.WindowLabel)
	wasTyped := v == nil || v.IsRollback() || o.ID != o.Batch // only a rollback or a retry can have a --window that its version does not store
	if o.ReleaseBasis != nil {
		hasChanged = o.ReleaseBasis.WindowLabelValue != label
		wasTyped = v == nil || o.ReleaseBasis.HasOwnWindow
	}
	if label != "" {
		return hasChanged && releasestate.WindowDiffersFromLabel(m.Labels, o.Window)
	}
	return hasChanged && !wasTyped && o.Window != v.OpenedBody.Work.Window
}

// authorChangedSinceOrder reports whether a member has become the author of an order's version since the order was signed.
func (p *Planner) authorChangedSinceOrder(o wire.OrderRecord) bool {
	if !history.IsOrderOf(o, p.release.Name) {
		return false
	}
	v := p.release.RevisionOf(o)
	if p.AdoptedVersions[o.Release.Number] {
		return true
	}
	return v != nil && o.ReleaseBasis != nil && o.ReleaseBasis.AuthorKeyID != history.SignerTag(v.AuthorKey())
}

// OrderBasis returns the facts that the plane stores with a machine's order, so that a later sync can tell if the order is
// outdated. The caller adds those about the per-machine file.
func (d *Delivery) OrderBasis(r *history.Release, m *history.Machine) *wire.OrderBasis {
	return &wire.OrderBasis{
		Urgent:           d.isExemptFromHealthHold(m),
		InheritedVersion: d.predecessorRanVersion[m.ID],
		IsHotfix:         d.breaksFreeze(r, m),
		IsFirstSetUp:     r.IsInitialSetup(m),
		WindowLabelValue: m.Labels[releasestate.WindowLabel],
		HasOwnWindow:     d.WindowChosen,
		AuthorKeyID:      history.SignerTag(d.Version.AuthorKey()),
	}
}

// MachinesToCrossCheck returns the machines from which a sync would take something away: a waiting order, a per-machine file or the
// release. The caller fetches the plane's view of them into PlaneViewByMachine, so that Decide can skip disputed ones.
func (p *Planner) MachinesToCrossCheck() []*history.Machine {
	return history.Filter(p.release.TeamMachines, func(m *history.Machine) bool {
		outdated := func(o wire.OrderRecord) bool { return p.whyOutdated(m, o) != "" }
		if !p.AppliesTo(m) {
			return false
		}
		hasMoved := p.EntryMovesByMachine[m.ID].FormerNameOrLabel != ""
		return hasMoved || p.mustLeaveRelease(m) || slices.ContainsFunc(m.WaitingOrders(p.release.Name), outdated)
	})
}

// hasNameOrLabelDispute reports whether the plane and the team directory disagree about a name or label that affects a machine's
// orders. A colleague may have made a change that this workstation has not received yet, and a sync must not undo it.
func (p *Planner) hasNameOrLabelDispute(m *history.Machine) bool {
	other := p.PlaneViewByMachine[m.ID]
	if other == nil {
		return false
	}
	if slices.ContainsFunc(m.WaitingOrders(p.release.Name), releasestate.IsHeldAsOutdated) && p.isHeldByDispute(m, other) {
		return true
	}

	hasFormerName := func(o wire.OrderRecord) bool {
		return usesMachineNamedEntry(o) && o.ReleaseBasis.EachEntryName != m.Name
	}
	isRenamed := p.EntryMovesByMachine[m.ID].isRename(m) || slices.ContainsFunc(m.WaitingOrders(p.release.Name), hasFormerName)
	if isRenamed && other.Name != m.Name {
		return true
	}

	labels := []string{releasestate.FreezeLabel, releasestate.WindowLabel, p.EntryMovesByMachine[m.ID].FormerNameOrLabel}
	for _, o := range m.WaitingOrders(p.release.Name) {
		if o.ReleaseBasis != nil && !usesMachineNamedEntry(o) {
			labels = append(labels, o.ReleaseBasis.EachEntryName)
		}
	}

	return slices.ContainsFunc(labels, func(label string) bool {
		key, _, _ := strings.Cut(label, "=")
		return other.Labels[key] != m.Labels[key]
	})
}

// isHeldByDispute reports whether the plane may be holding a machine's order because of a new name or label that this
// workstation has not received yet. Replacing the order would not help: the plane would hold the new one too, or it
// would undo a colleague's change.
func (p *Planner) isHeldByDispute(m, atPlane *history.Machine) bool {
	inherited := releasestate.FrozenAtPrefix + p.release.Name
	return atPlane.Name != m.Name || atPlane.Labels[inherited] != m.Labels[inherited] || p.assignableVersions.Assign(atPlane) != p.assignableVersions.Assign(m)
}

// orderHasObsoleteEntry reports whether a waiting order for an earlier version carries a per-machine file that the machine's
// target version has since replaced.
func (p *Planner) orderHasObsoleteEntry(m *history.Machine, o wire.OrderRecord) bool {
	target := p.assignableVersions.Assign(m).Target
	predatesTarget := target != nil && o.Release.Number < target.Mark().Number
	if !predatesTarget || !m.LacksVersionAndOrder(target) || p.release.IsFrozen(m) {
		return false
	}
	return p.release.ObsoletesEntrySet(cmp.Or(p.release.Revision(target.EntriesRevision), target), o.ReleaseBasis.EachEntryNumber, m)
}

// awaitsUnsentRollback reports whether the machine's latest revision is a rollback whose command was interrupted before
// it submitted the orders.
func (p *Planner) awaitsUnsentRollback(m *history.Machine) bool {
	v := p.assignableVersions.Assign(m).LatestSelecting
	isUnsentRollback := v != nil && v.IsRollback() && isBatchUnsent(v)
	return isUnsentRollback && !p.release.IsFrozen(m)
}
