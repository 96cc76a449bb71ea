package planner

import (
	"cmp"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
)

// SyncRequest holds the options of a sync. The zero value is a plain fleet release sync of all machines.
type SyncRequest struct {
	RetryFailed        bool // repeat orders that have failed
	SendEachToUnjoined bool
	OnlyMachines       map[string]bool // the IDs of the machines; nil for all
	// ReinstallSelection is the selection of --again, or nil. Those machines install their version again.
	ReinstallSelection *history.Selection
	ReinstallTiming    orderspec.TimingFlags // only Daily is used, and only with ReinstallSelection
	// AdoptedVersions holds the numbers of the versions that just got a new author. Their health checks and waiting orders are
	// sent again, because machines stop those of a key that is removed.
	AdoptedVersions map[int64]bool
	// ChangedLabelKeys lists the label keys that this command just set or removed. For an order without a wire.OrderBasis,
	// that is the only way to tell that a label changed.
	ChangedLabelKeys []string
	// NameBeforeRename is the previous name of the machine in OnlyMachines, if this command just renamed it.
	NameBeforeRename string
}

// AppliesTo reports whether the request applies to a machine.
func (req SyncRequest) AppliesTo(m *history.Machine) bool {
	return req.OnlyMachines == nil || req.OnlyMachines[m.ID]
}

// isNotBlockedByFailure reports whether a sync may send the machine an order. After a failure, the user must ask with --failed or
// --again. Otherwise a sync run from cron would repeat the failure forever.
func (req SyncRequest) isNotBlockedByFailure(m MachineState) bool {
	return m.State != releasestate.Failed || req.RetryFailed || req.ReinstallSelection != nil
}

// Planner decides for the machines of one release. Its methods change nothing.
type Planner struct {
	SyncRequest
	// EntryMovesByMachine is the result of FindEntryMoves. Without it, no machine counts as moved.
	EntryMovesByMachine map[string]EntryMove
	// PlaneViewByMachine holds, by ID, the machines from MachinesToCrossCheck with the plane's copy of their names and
	// labels, to compare with the signed ones. It can be nil.
	PlaneViewByMachine map[string]*history.Machine

	release                    *history.Release
	assignableVersions         history.AssignableVersions
	versionsDecidingMembership history.AssignableVersions           // nil if no machine may leave
	healthByVersionNumber      map[int64]releasestate.VersionHealth // see healthByVersionNumber
	predecessorVersionsByName  map[string][]int64                   // see predecessorVersionsByName
}

// New returns the planner for a release, at the time at which the release was read.
func New(r *history.Release, req SyncRequest) *Planner {
	return &Planner{SyncRequest: req, release: r, assignableVersions: r.AssignableVersions(),
		versionsDecidingMembership: versionsDecidingMembership(r), healthByVersionNumber: healthByVersionNumber(r),
		predecessorVersionsByName: predecessorVersionsByName(r)}
}

// Reason says why a machine gets an order, or why its order is cancelled. The package comment gives the rule for each
// value.
type Reason string

// Reasons for cancelling a waiting order.
const (
	NotSelected      Reason = "the machine's labels no longer select it"
	VersionCancelled Reason = "the version was cancelled or rolled back"
	Frozen           Reason = "the machine is frozen"
	ForeignEntry     Reason = "its entry belongs to a name or label that the machine has lost"
	ReplacedEntry    Reason = "its entry was replaced"
	OtherWindow      Reason = "the machine has another window"
	OtherAuthor      Reason = "the version has another author"
	HeldByPlane      Reason = "the machine's name or labels changed"
	Inherited        Reason = "the machine replaces one that ran this version"
)

// Reasons for creating an order. ReplacedEntry, OtherAuthor and NotSelected from the list above can create one too, and
// Asked can also cancel one.
const (
	Asked        Reason = "the command asks for a new order"
	Behind       Reason = "the machine is missing its good version"
	Missed       Reason = "the machine missed the version that is being rolled out"
	Hotfix       Reason = "the machine's hotfix needs a new order"
	CheckStopped Reason = "the health check has stopped"
)

// Disputed is the reason for skipping a machine whose name or labels differ at the plane.
const Disputed Reason = "the plane and this workstation disagree about the machine's name or labels"

// Decision is one action on one machine.
type Decision struct {
	Action        Action
	Reason        Reason
	Version       *history.Revision // for ActionInstall and ActionRenewCheck
	OrderToCancel wire.OrderRecord  // for ActionCancelOrder
}

// Decide returns what a sync does to one machine: first the waiting orders to cancel, and then the orders that the
// machine needs once those are gone.
func (p *Planner) Decide(m *history.Machine) (decisions []Decision) {
	if p.hasNameOrLabelDispute(m) {
		return []Decision{{Action: ActionSkip, Reason: Disputed}}
	}

	cancelled := map[string]bool{}
	cancelOutdated := func(m *history.Machine) {
		for _, o := range m.WaitingOrders(p.release.Name) {
			if reason := p.whyOutdated(m, o); reason != "" {
				decisions = append(decisions, Decision{Action: ActionCancelOrder, Reason: reason, OrderToCancel: o})
				cancelled[o.ID] = true
			}
		}
	}

	cancelOutdated(m)
	if len(cancelled) > 0 { // an order for an earlier version could now run, and may carry an outdated secret
		cancelOutdated(m.WithOutdatedOrdersCancelled(func(o wire.OrderRecord) bool { return cancelled[o.ID] }))
	}
	if p.mustLeaveRelease(m) {
		decisions = append(decisions, Decision{Action: ActionLeave, Reason: NotSelected})
	}

	m = m.WithOutdatedOrdersCancelled(func(o wire.OrderRecord) bool { return cancelled[o.ID] || p.shouldReplaceEndedOrder(o) })
	if a := p.assignableVersions.Assign(m); a.LatestSelecting != nil {
		decisions = append(decisions, p.missingOrders(stateOf(p.release, m, a))...)
	}

	return decisions
}

// missingOrders returns the orders that a machine lacks.
func (p *Planner) missingOrders(m MachineState) (orders []Decision) {
	if m.NeedsLastGood && p.isNotBlockedByFailure(m) && !p.awaitsUnsentRollback(m.Machine) && !p.wouldDowngrade(m) {
		orders = append(orders, Decision{Action: ActionInstall, Reason: Behind, Version: m.Target})
	}

	switch v := cmp.Or(m.installedTargetOrTrial(), p.versionKeptWhileDelayed(m)); {
	case v == nil:
	case m.InstalledVersion.Number == 0: // v is its former version
		if p.needsFormerVersionOrder(m, v) {
			orders = append(orders, Decision{Action: ActionInstall, Reason: Behind, Version: v})
		}
	default:
		if action, reason := p.decideRepair(m, v); action != ActionUnchanged {
			orders = append(orders, Decision{Action: action, Reason: reason, Version: v})
		}
	}

	if m.NeedsNewTrialOrder && m.LatestSelecting.Batch != nil {
		orders = append(orders, Decision{Action: ActionInstall, Reason: Missed, Version: m.LatestSelecting})
	}
	if v := p.hotfixNeedingNewOrder(m); v != nil {
		orders = append(orders, Decision{Action: ActionInstall, Reason: Hotfix, Version: v})
	}

	return orders
}

// hotfixNeedingNewOrder returns the hotfix that a frozen machine needs a new order for, because fleet cancelled its previous
// order as outdated. It returns nil if there is none. The plane's record of the old order is not enough, because the
// plane could then override a freeze. The signed revision must also list the machine in Overrides.
func (p *Planner) hotfixNeedingNewOrder(m MachineState) *history.Revision {
	o := m.LatestOrderFor(m.LatestSelecting)
	if !m.frozen || !releasestate.WasCancelledAsOutdated(o) {
		return nil
	}

	v := p.release.RevisionOf(*o)
	if !isHotfix(*o, v, m.Machine) || !overridesFreeze(v, m.Machine) {
		return nil
	}
	isRollingOut := v.State == history.Unproven && v.Batch != nil
	if history.IsGood(v) || isRollingOut {
		return v
	}

	return nil
}

// versionKeptWhileDelayed returns the version that a machine keeps while its update is delayed, either by a window or because the
// new version is unhealthy. An urgent repair, such as a new secret, can then reinstall that version instead of waiting
// for the update. It returns nil if no update is delayed, or if the installed version cannot be installed again.
func (p *Planner) versionKeptWhileDelayed(m MachineState) *history.Revision {
	isBehind := m.Target != nil && m.Target.OpenedBody != nil && p.release.InstalledOrFormerVersion(m.Machine).Number < m.Target.Mark().Number
	if !isBehind {
		return nil
	}

	hasWindow := m.Labels[releasestate.WindowLabel] != "" || !m.Target.OpenedBody.Work.Window.IsZero()
	waitsForWindow := hasWindow && !p.ReinstallTiming.DailyWindowSet // with --window, the repair would start no earlier than the update
	isNamed := p.ReinstallSelection != nil && p.ReinstallSelection.ListsByName(m.Machine)
	waitsForHealth := p.healthByVersionNumber[m.Target.Mark().Number].BlocksRollout() && !isNamed
	if !waitsForWindow && !waitsForHealth {
		return nil
	}

	v := p.release.InstalledGoodRevision(m.Machine)
	if v == nil || !v.Selects(m.Machine) { // the version of a former ring must not get the new ring's secret
		return nil
	}
	if checkInstallable(p.release, v) != nil {
		return nil
	}

	return v
}

// checkInstallable returns an error unless a member may sign orders that install a version.
func checkInstallable(r *history.Release, v *history.Revision) error {
	if err := cmp.Or(r.CheckNotHeldOrUndecided(v), r.CheckNoLaterGap(v)); err != nil {
		return err
	}
	return r.CheckFilesStored(v)
}

// decideRepair decides whether a machine must reinstall the version that it already has, or restart that version's
// health check.
func (p *Planner) decideRepair(m MachineState, installed *history.Revision) (Action, Reason) {
	lastRepair := m.OpenOrFailedReinstall(p.release.Name)
	mayRepair := !releasestate.IsOrderOpen(lastRepair) && !releasestate.NeedsManualRetry(lastRepair)
	switch {
	case p.ReinstallSelection != nil, p.RetryFailed && releasestate.NeedsManualRetry(lastRepair):
		return ActionInstall, Asked
	case mayRepair && needsReplacementEntry(p.release, m.Machine): // only the deploy script can install a new secret
		return ActionInstall, ReplacedEntry
	case mayRepair && m.InstalledVersion.HealthCheckStopped:
		return ActionRenewCheck, CheckStopped
	case p.AdoptedVersions[m.InstalledVersion.Number] && installed.HasHealthCheck():
		return ActionRenewCheck, OtherAuthor
	}

	return ActionUnchanged, ""
}
