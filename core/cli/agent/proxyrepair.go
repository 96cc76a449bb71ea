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

func (c *proxyOrderCanceller) warnAndDisable(err error) {
	c.disabled = true
	c.call.Notef("warning: cannot look for earlier proxy changes: %s", err)
}

func (c *proxyOrderCanceller) close() {
	if c.client != nil {
		c.client.Close()
	}
}

// cancelWaitingChanges takes machine IDs. It does nothing if c is nil.
func (c *proxyOrderCanceller) cancelWaitingChanges(ctx context.Context, machines ...string) {
	if c == nil {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.disabled {
		return
	}

	filter := wire.OrderFilter{State: wire.OrderWaiting}
	if len(machines) == 1 {
		filter.MachineID = machines[0]
	}
	err := c.client.VerifyingClient.EachOrder(ctx, filter, func(o wire.OrderRecord, _ int) error {
		isEarlierChange := o.Batch != c.repairBatchID && wire.IsProxyChangeBatch(o.Batch)
		if isEarlierChange && slices.Contains(machines, o.Machine) {
			c.cancel(ctx, o)
		}
		return nil
	})
	if err != nil {
		c.warnAndDisable(err)
	}
}

func (c *proxyOrderCanceller) cancel(ctx context.Context, o wire.OrderRecord) {
	if _, err := c.client.Client.CancelOrder(ctx, o.Machine, o.ID); err != nil {
		c.call.Notef("warning: %s: cannot cancel the earlier proxy change %s: %s", o.MachineName, o.ID, err)
		return
	}
	c.call.Notef("fleet: %s: cancelled the earlier proxy change %s", o.MachineName, o.ID)
}
