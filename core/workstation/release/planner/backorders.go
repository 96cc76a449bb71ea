package planner

import (
	"cmp"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
)

// RollbackMethod says how a rollback is carried out.
type RollbackMethod int

// Values of RollbackMethod.
const (
	MethodRepublish         RollbackMethod = iota // publish the earlier version again, which supersedes the bad one
	MethodAbort                                   // stop the rollout, and send orders only to the machines from MachinesToRollBack
	MethodAbortAndRepublish                       // stop the rollout, and send orders to all selected machines
)

// Method chooses how to carry out the rollback.
func (rollback Rollback) Method(r *history.Release) RollbackMethod {
	switch {
	case !canRollBackByAborting(r, rollback):
		return MethodRepublish
	case targetsDifferentGoodVersion(r, rollback):
		return MethodAbortAndRepublish
	}
	return MethodAbort
}

// AbortVerdict returns the verdict that marks the bad version as aborted, and reports whether to store it. The verdict
// applies to all of the version's machines. It must therefore not be stored while the rollout continues on machines
// that the rollback does not select.
func (rollback Rollback) AbortVerdict(r *history.Release) (history.VerdictDoc, bool) {
	verdict := history.VerdictDoc{State: history.Cancelled, AbortedByRollback: true}
	if rollback.From.State == history.Failed {
		verdict.State = history.Failed
	}
	return verdict, rollback.From.IsFailedOrCancelled() || rollbackCoversRing(r, rollback)
}

// LimitedTo narrows an aborting rollback to the machines that need an order. They come from MachinesToRollBack, and there must
// be at least one. If they are too many to list by name, the rollback keeps its whole selection.
func (rollback Rollback) LimitedTo(r *history.Release, machines []*history.Machine) Rollback {
	if rollbackCoversRing(r, rollback) {
		rollback.abortedNumber = rollback.From.Number
	}

	sparesSome := len(machines) < len(r.MachinesOf(rollback.Selection))
	if sparesSome && len(machines) <= wire.MaxAboutNames {
		rollback.Selection = rollback.Selection.LimitedTo(machines)
		if own, err := previousGoodVersion(r, rollback.From, machines); err == nil &&
			!rollback.HasExplicitToVersion { // without the spared machines, the previous version may be a different one
			rollback.To = own
		}
	}

	return rollback
}

// Body returns the body for the rollback's new revision: a copy of the earlier version's command and files, with the
// rollback's selection.
func (rollback Rollback) Body() *history.Body {
	work := *rollback.To.OpenedBody
	work.Machines = rollback.Selection
	return &work
}

// FillRevision turns v, a new revision that was created from Body, into the rollback. v reuses the earlier version's files
// and keeps its author, and records which version it undoes. It returns the orders to send.
func (rollback Rollback) FillRevision(r *history.Release, v *history.Revision) *Delivery {
	from, previous := rollback.From, rollback.To
	v.MarkedAsRollback = true
	v.FilesRevision = previous.FilesRevision
	v.EntrySetID = previous.EntrySetID
	v.ReachLimitingAuthorKey = cmp.Or(previous.PromotedVersion, previous).ReachLimitingAuthorKey
	if previous.AuthorKey() != v.Signer {
		v.AuthorFingerprint = previous.AuthorKey()
	}
	if !history.IsGood(from) { // if the command repeats an unfinished rollback, the new rollback takes its place
		v.AbortsNumber = cmp.Or(rollback.abortedNumber, from.AbortsNumber)
	}

	v.TakesBackNumber = max(from.TakesBackNumber, previous.TakesBackNumber)
	if from.IsGoodOrUndecided() && shouldRecordTakenBack(r, rollback) {
		v.TakesBackNumber = from.Mark().Number
	}

	d := NewDelivery(v, history.Filter(r.TeamMachines, r.LimitToAuthorAccess(v, v.Selects)))
	d.TypedSelection = rollback.TypedSelection
	d.RenewExpiry(r.Rights.Now)
	return d
}

// AddCancelledAndFrozen adds the machines that an aborting rollback selects but sends no order: those whose waiting orders it
// cancels, and frozen ones.
func (p *Preview) AddCancelledAndFrozen(r *history.Release, rollback Rollback) {
	if isAbortComplete(r, rollback.From) {
		p.Warnings = append(p.Warnings, rollback.From.Mark().String()+" was already rolled back; to roll back further, specify machine names or a selector")
	}
	for _, m := range p.MachinesWithoutOutcome(r.MachinesOf(rollback.Selection)) {
		if waiting := WaitingOrdersFor(m, rollback.From); len(waiting) > 0 {
			p.AddCancellations(m, waiting)
		} else if r.IsFrozen(m) {
			p.AddOutcome(m, Outcome{Effect: SkippedAsFrozenEffect(m, r.Name)})
		}
	}
}

// ConfirmationWarning returns a warning if the previewed rollback may not be what the user meant, and otherwise "".
func (rollback Rollback) ConfirmationWarning(r *history.Release, p *Preview) string {
	if rollback.HasExplicitToVersion {
		return ""
	}
	return cmp.Or(secondRollbackWarning(r, rollback), frozenRollbackWarning(r, p))
}

// PlanRollbackResend handles a user who repeats fleet release back with another --window. If the latest change is a good
// rollback, it returns new orders for the selected machines that have not started it yet, and otherwise nil. "typed"
// can be nil, and "to" can be empty.
func PlanRollbackResend(r *history.Release, typed *history.Selection, to string) *Delivery {
	v := r.LatestVersionChange()
	machines := r.TeamMachines
	all := r.AssignableVersions()
	if typed != nil {
		machines, _ = typed.SelectStrict(r.TeamMachines) // ChooseRollback reports any error
		v = history.Find(all, func(v *history.Revision) bool { return slices.ContainsFunc(machines, v.Selects) })
		if slices.ContainsFunc(machines, func(m *history.Machine) bool { return cmp.Or(all.Assign(m).LatestSelecting, v) != v }) {
			return nil // another ring may still need its rollback
		}
	}

	if !canResendRollback(r, v, to) {
		return nil
	}

	d := newCatchUpDelivery(v, history.Filter(machines, func(m *history.Machine) bool {
		o := m.LatestOrderFor(v)
		waits := o != nil && o.State == wire.OrderWaiting
		if all.Assign(m).LatestSelecting != v {
			return false
		}
		return waits || m.LacksVersionAndOrder(v)
	}), r.Rights.Now)

	if typed != nil {
		d.TypedSelection = *typed
	}

	d.DropFrozen(r)
	if len(d.Machines) == 0 {
		return nil
	}

	return d
}

// canResendRollback reports whether v, which can be nil, is a good rollback that machines can still install. If "to" is
// not empty, the rollback must return to that version.
func canResendRollback(r *history.Release, v *history.Revision, to string) bool {
	if v == nil || !r.HasNoBlockingGap() {
		return false
	}
	isGoodRollback := v.IsRollback() && history.IsGood(v)
	isRequested := to == "" || to == v.Version
	return isGoodRollback && isRequested && checkInstallable(r, v) == nil
}
