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
	stopped := o.Code == wire.OrderStopped || o.Code == wire.OrderKilled ||
		(o.Extra.Stop == wire.StopAccepted && (o.Code == wire.OrderUndone || o.Code == wire.OrderUnverified))
	return o.LacksFiles || (o.IsVoided() && o.Extra.NeedsDecision) || (o.Failed(now) && !stopped)
}

// VoidForRestore ends the order for a restore, or for the recovery from a rollback.
func (o *Order) VoidForRestore(actor string, now time.Time) []audit.Event {
	o.Extra.NeedsDecision = !o.Extra.Relay && o.Extra.Release == nil // a sync repeats the orders of a release
	o.Extra.Machine = o.Machine                                      // as in Dismiss
	return o.EndWithoutReport(wire.OrderPlaneRestored, actor, now)
}

// IsVoided reports whether a restore, or the recovery from a rollback, has cancelled the order. Only a user knows whether it
// should still run.
func (o *Order) IsVoided() bool { return wire.IsVoidedByRestore(o.State, o.Code) }

// EndedWithoutFailure reports whether the order has ended without a failure, and no late report can change that. It needs no Extra.
func (o *Order) EndedWithoutFailure() bool {
	return o.isOutcomeCertain() && !o.Failed(o.EndedAt) && !o.LacksFiles && !o.IsVoided()
}

// OutdatedOn reports whether the order's result no longer matters, because its machine is deleted, or has installed the
// order's version or a later one since. The row can be nil.
func (o *Order) OutdatedOn(r *machine.Row) bool {
	if r == nil || r.Deleted != nil {
		return true
	}
	mark := o.Extra.Release
	return mark != nil && !o.LacksFiles && slices.ContainsFunc(r.Reported.Releases, func(has wire.MachineRelease) bool {
		return has.Name == mark.Name && (has.Number > mark.Number || (has.Number == mark.Number && !o.Extra.Repeats))
	})
}

// BatchOrID returns the ID of the order's batch, or the order's own ID if it has no batch.
func (o *Order) BatchOrID() string { return cmp.Or(o.Extra.Batch, o.OriginalID()) }

// Dismiss records that a user has seen the failure.
func (o *Order) Dismiss(by machine.Requester, now time.Time) audit.Event {
	o.Extra.Resolved = true
	o.Extra.Machine = o.Machine // an order that a planed without batches has accepted lacks it
	return o.event(now, by.Actor, "order.dismiss", "")
}

// IsSameJob reports whether both orders are runs of one recurring job: they have the same submitter and --replaces key.
func (o *Order) IsSameJob(other *Order) bool {
	return o.Replaces != "" && o.Replaces == other.Replaces && o.Submitter == other.Submitter
}

// UpdatesAgentOrMembers reports whether the order updates the agent or the member list. If such an order succeeds, the
// failures of earlier orders of the same kind no longer matter.
func (o *Order) UpdatesAgentOrMembers() bool {
	return o.Extra.Kind == wire.KindUpdate || wire.IsTeamSyncBatch(o.Extra.Kind, o.Extra.Batch)
}
