package agent

import (
	"context"
	"slices"
	"sync"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
)

// proxyOrderCanceller cancels the waiting proxy changes that would otherwise run after a repair, and undo it. Its failures are only
// warnings, because a repair over SSH does not need the plane. It is safe for concurrent use.
//
// It recognizes the changes by their batch IDs. A wire.Order.Replaces tag would also make ordinary changes cancel each other,
// although the orders between them may need the first one.
type proxyOrderCanceller struct {
	call          *factory.Call
	repairBatchID string // the ID of the repair's own orders

	mu       sync.Mutex
	client   *batchcmd.Client // nil if it could not be opened
	disabled bool
}

func newProxyOrderCanceller(c *factory.Call, batch string) *proxyOrderCanceller {
	r := &proxyOrderCanceller{call: c, repairBatchID: batch}
	var err error
	if r.client, err = batchcmd.OpenWithoutDepot(c, reach.OverLinks(), ""); err != nil {
		r.warnAndDisable(err)
	}
	return r
}

func (r *proxyOrderCanceller) warnAndDisable(err error) {
	r.disabled = true
	r.call.Notef("warning: cannot look for earlier proxy changes: %s", err)
}

func (r *proxyOrderCanceller) close() {
	if r.client != nil {
		r.client.Close()
	}
}

// cancelWaitingChanges takes machine IDs. It does nothing if r is nil.
func (r *proxyOrderCanceller) cancelWaitingChanges(ctx context.Context, machines ...string) {
	if r == nil {
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.disabled {
		return
	}

	filter := wire.OrderFilter{State: wire.OrderWaiting}
	if len(machines) == 1 {
		filter.MachineID = machines[0]
	}
	err := r.client.VerifyingClient.EachOrder(ctx, filter, func(o wire.OrderRecord, _ int) error {
		isEarlierChange := o.Batch != r.repairBatchID && wire.IsProxyChangeBatch(o.Batch)
		if isEarlierChange && slices.Contains(machines, o.Machine) {
			r.cancel(ctx, o)
		}
		return nil
	})
	if err != nil {
		r.warnAndDisable(err)
	}
}

func (r *proxyOrderCanceller) cancel(ctx context.Context, o wire.OrderRecord) {
	if _, err := r.client.Client.CancelOrder(ctx, o.Machine, o.ID); err != nil {
		r.call.Notef("warning: %s: cannot cancel the earlier proxy change %s: %s", o.MachineName, o.ID, err)
		return
	}
	r.call.Notef("fleet: %s: cancelled the earlier proxy change %s", o.MachineName, o.ID)
}
