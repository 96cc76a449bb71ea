package order

import (
	"cmp"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
)

// NeedsAttention reports whether the order failed in a way that needs attention. An order that a user stopped does not
// count, unless its undo failed. A successful order counts if files from --fetch are missing.
func (o *Order) NeedsAttention(now time.Time) bool {
	if o.LacksFetchedFiles {
		return true
	}
	if o.IsVoidedByRestore() && o.Extra.NeedsDecisionIfVoided {
		return true
	}
	return o.Failed(now) && !o.wasStopped()
}

// wasStopped reports whether the order ended because a user stopped it.
func (o *Order) wasStopped() bool {
	switch o.Code {
	case wire.OrderStopped, wire.OrderKilled:
		return true
	case wire.OrderUndone, wire.OrderUnverified:
		return o.Extra.StopStatus == wire.StopAccepted
	}
	return false
}

// SucceededWithFiles reports whether the order succeeded, and none of the files that it was to fetch are missing.
func (o *Order) SucceededWithFiles() bool { return o.Succeeded() && !o.LacksFetchedFiles }

// VoidForRestore ends the order for a restore, or for the recovery from a rollback.
func (o *Order) VoidForRestore(actor string, now time.Time) []audit.Event {
	o.Extra.NeedsDecisionIfVoided = !o.Extra.OpensRelay && o.Extra.Release == nil // a sync repeats the orders of a release
	o.Extra.Machine = o.Machine                                                   // as in DismissFailure
	return o.EndWithoutReport(wire.OrderPlaneRestored, actor, now)
}

// IsVoidedByRestore reports whether a restore, or the recovery from a rollback, has cancelled the order. Only a user knows
// whether it should still run.
func (o *Order) IsVoidedByRestore() bool { return wire.IsVoidedByRestore(o.State, o.Code) }

// EndedWithoutFailure reports whether the order has ended without a failure, and no late report can change that. It needs no Extra.
func (o *Order) EndedWithoutFailure() bool {
	if o.LacksFetchedFiles || o.IsVoidedByRestore() {
		return false
	}
	return o.isOutcomeCertain() && !o.Failed(o.EndedAt)
}

// IsResultOutdatedOn reports whether the order's result no longer matters, because its machine is deleted, or has installed the
// order's version or a later one since. The row can be nil.
func (o *Order) IsResultOutdatedOn(r *machine.Row) bool {
	if r == nil || r.Deleted != nil {
		return true
	}
	mark := o.Extra.Release
	return mark != nil && !o.LacksFetchedFiles && slices.ContainsFunc(r.Reported.Releases, func(has wire.MachineRelease) bool {
		installedSince := has.Number == mark.Number && !o.Extra.RepeatsInstalledVersion
		return has.Name == mark.Name && (has.Number > mark.Number || installedSince)
	})
}

// BatchOrID returns the ID of the order's batch, or the order's own ID if it has no batch.
func (o *Order) BatchOrID() string { return cmp.Or(o.Extra.Batch, o.OriginalID()) }

// DismissFailure records that a user has seen the failure.
func (o *Order) DismissFailure(by machine.Requester, now time.Time) audit.Event {
	o.Extra.FailureResolved = true
	o.Extra.Machine = o.Machine // an order that a planed without batches has accepted lacks it
	return o.event(now, by.AuditActor, "order.dismiss", "")
}

// IsSameRecurringJob reports whether both orders are runs of one recurring job: they have the same submitter and --replaces key.
func (o *Order) IsSameRecurringJob(other *Order) bool {
	return o.ReplacesKeyDigest != "" && o.ReplacesKeyDigest == other.ReplacesKeyDigest && o.Submitter == other.Submitter
}

// UpdatesAgentOrMembers reports whether the order updates the agent or the member list. If such an order succeeds, the
// failures of earlier orders of the same kind no longer matter.
func (o *Order) UpdatesAgentOrMembers() bool {
	return o.Extra.Kind == wire.KindUpdate || wire.IsTeamSyncBatch(o.Extra.Kind, o.Extra.Batch)
}
