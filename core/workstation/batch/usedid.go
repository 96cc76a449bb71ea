package batch

import (
	"context"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
)

// UsedID says what became of a machine's order in the earlier batch with the same ID.
type UsedID struct {
	// MayHaveSucceeded means that the order succeeded or is running, or that fleet cannot tell. Under a new ID, the
	// command could then be applied twice.
	MayHaveSucceeded bool
	// Waits means that the order can still start.
	Waits bool
}

// findEarlierOrders explains the orders that the plane has refused because of their ID. The plane suggests another ID,
// which is the wrong advice for a machine that has already applied the change.
func (p *Plan) findEarlierOrders(ctx context.Context, pending []*PendingOrder) {
	refused := slices.DeleteFunc(slices.Clone(pending), func(po *PendingOrder) bool { return fault.CodeOf(po.Err) != wire.CodeConflict })
	isRelease := p.request.About != nil && p.request.About.Release != nil
	if len(refused) == 0 || p.request.RetryRound > 0 || isRelease {
		return
	}

	earlier := map[string]wire.OrderRecord{}
	submitter, err := p.client.CallerName(ctx)
	if err == nil {
		filter := wire.OrderFilter{BatchID: p.request.BatchID, Submitter: submitter}
		err = p.client.VerifyingClient.EachOrder(ctx, filter, func(o wire.OrderRecord, _ int) error {
			earlier[o.Machine] = o
			return nil
		})
	}
	if err == nil && len(earlier) == 0 { // the ID belongs to another user's order
		return
	}

	for _, po := range refused {
		o, found := earlier[po.ID]
		waits := o.State == wire.OrderWaiting
		isRunning := found && !waits && !wire.IsEndedOrderState(o.State)
		isUnknown := err != nil || o.Code == wire.OrderUnsigned
		po.usedID = &UsedID{MayHaveSucceeded: isUnknown || o.Succeeded() || isRunning, Waits: waits}
		if po.usedID.MayHaveSucceeded {
			po.Err = fault.Of(po.Err).WithSteps(
				remedy.Inspect("another ID could apply the change twice on this machine; to see its earlier result", "order", "show", p.request.BatchID))
		}
	}
}
