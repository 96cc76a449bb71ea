package batch

import (
	"context"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/lookup"
)

// Cancellation tracks the progress of fleet order cancel. The plane can cancel orders that are still waiting. An order
// that a machine has already claimed keeps running unless the machine receives a signed stop request.
type Cancellation struct {
	OrdersAfterCancel *FoundOrders
	CancelledCount    int                // the orders that this command has cancelled
	ClaimedOrders     []wire.OrderRecord // the orders that machines had already claimed, in their latest state
	StopErrByMachine  map[string]error   // by machine ID, why no stop request was sent
}

// NewCancellation compares the orders before and after CancelWaiting, to find which were cancelled and which are still
// running.
func NewCancellation(before, after *FoundOrders) *Cancellation {
	s := &Cancellation{OrdersAfterCancel: after, StopErrByMachine: map[string]error{}}
	hadEnded := map[string]bool{}
	for _, o := range before.Orders {
		hadEnded[o.Machine] = wire.IsEndedOrderState(o.State)
	}

	for _, o := range after.Orders {
		switch {
		case !wire.IsEndedOrderState(o.State):
			s.ClaimedOrders = append(s.ClaimedOrders, o)
		case o.State == wire.OrderCancelled && !hadEnded[o.Machine]:
			s.CancelledCount++
		}
	}

	return s
}

// SendStops sends a stop request for each order in of.ClaimedOrders, and records the outcome in "of". It returns the machines
// that are worth waiting for: those whose request was submitted and that are not silent.
func (c *Client) SendStops(ctx context.Context, of *Cancellation) (stopping []lookup.Machine, err error) {
	machines, err := c.MachinesOfOrders(of.ClaimedOrders)
	if err != nil {
		return nil, err
	}

	pending, err := c.requestStops(ctx, machines, of.ClaimedOrders)
	if err != nil {
		return nil, err
	}

	for i, po := range pending {
		po.PlaneRecord.Argv = of.ClaimedOrders[i].Argv
		of.ClaimedOrders[i] = po.PlaneRecord
		if po.Err != nil {
			of.StopErrByMachine[po.ID] = po.Err
		} else if !po.PlaneRecord.Silent {
			stopping = append(stopping, po.Machine)
		}
	}

	return stopping, nil
}

// StopFailed reports whether an order will keep running, because its stop request could not be sent or the machine
// rejected it.
func (c *Cancellation) StopFailed(o wire.OrderRecord) bool {
	if wire.IsEndedOrderState(o.State) {
		return false
	}
	obeyed := o.StopStatus == "" || o.StopStatus == wire.StopSent || o.StopStatus == wire.StopAccepted
	return c.StopErrByMachine[o.Machine] != nil || !obeyed
}

// CheckAllEnded returns an error unless all the orders have ended. "stopped" is true if the user passed --running, so that
// stop requests were sent.
func (c *Cancellation) CheckAllEnded(stopped bool) error {
	var open, refused, undoing int
	var askSigner remedy.Step
	for _, o := range c.ClaimedOrders {
		if !wire.IsEndedOrderState(o.State) {
			open++
			if wire.PhaseRank(o.Phase) >= wire.PhaseRank(wire.PhaseUndo) {
				undoing++
			}
		}

		if c.StopFailed(o) {
			refused++
		}

		switch o.StopStatus {
		case wire.OrderNotAllowed:
			askSigner = remedy.Fix("a limited key can stop only the running orders that it signed; ask another signer to cancel the order")
		case wire.OrderSignerUnknown, wire.OrderSignerExpired:
			askSigner = remedy.Fix("the machine does not accept the key that signed the request; ask one of its signers to cancel the order")
		}
	}

	name := c.OrdersAfterCancel.OrderArg
	switch {
	case open == 0:
		return nil
	case !stopped:
		return fault.New(fault.Refused, wire.CodeConflict, "%s already running", phrase.CountWithNoun(open, "order is", "orders are")).
			WithSteps(remedy.Remove("to stop them too", "order", "cancel", "--running", name).
				Destroying("any unfinished work in the running orders"))
	case refused > 0:
		return fault.New(fault.Refused, "not_stopped", "cannot stop %s", phrase.CountWithNoun(refused, "order", "orders")).WithSteps(askSigner)
	case undoing > 0:
		return fault.New(fault.NotYet, "not_yet", "%s being undone; using --running again would interrupt the undo",
			phrase.CountWithNoun(undoing, "order is", "orders are")).
			WithSteps(remedy.Inspect("", "order", "wait", name))
	}

	return fault.New(fault.NotYet, "not_yet", "%s not stopped yet; each machine receives the request after its next check-in",
		phrase.CountWithNoun(open, "order has", "orders have")).
		WithSteps(remedy.Inspect("", "order", "wait", name))
}

// IsAlreadyClaimed reports whether the plane has refused to cancel an order because its machine has claimed it.
func IsAlreadyClaimed(err error) bool { return err != nil && fault.Of(err).Code == wire.CodeConflict }

// CancelWaiting cancels the orders that no machine has claimed yet. It is not an error if a machine claims its order in
// the meantime.
//
// It returns a copy of "found" with the cancellations that the plane has confirmed, even after an error. The copy is nil
// if the plane has confirmed no request.
func (f *Finder) CancelWaiting(ctx context.Context, found *FoundOrders) (*FoundOrders, error) {
	confirmed := *found
	confirmed.Orders = slices.Clone(found.Orders)
	if found.Batch != nil && !found.IsSingleOrder() {
		answer, err := f.Client.CancelBatch(ctx, found.Batch.Submitter, found.Batch.ID)
		if err != nil {
			return nil, err
		}
		markCancelled(confirmed.Orders, answer.Cancelled)
		return &confirmed, nil
	}

	var changed atomic.Bool
	var group errgroup.Group
	group.SetLimit(parallelRequests)
	for i, o := range found.Orders {
		if o.State != wire.OrderWaiting {
			continue
		}
		group.Go(func() error {
			cancelled, err := f.VerifyingClient.CancelOrder(ctx, o.Machine, o.ID)
			if err == nil {
				cancelled.Argv = o.Argv
				confirmed.Orders[i] = cancelled
				changed.Store(true)
			}
			if IsAlreadyClaimed(err) {
				return nil
			}
			return err
		})
	}

	err := group.Wait()
	if !changed.Load() {
		return nil, err
	}
	return &confirmed, err
}

// markCancelled marks the waiting orders as cancelled if the plane has cancelled that many. Otherwise a machine has
// claimed its order in the meantime, and the count does not say which.
func markCancelled(orders []wire.OrderRecord, count int) {
	var waiting []int
	for i, o := range orders {
		if o.State == wire.OrderWaiting {
			waiting = append(waiting, i)
		}
	}

	if len(waiting) == count {
		for _, i := range waiting {
			orders[i].State = wire.OrderCancelled
		}
	}
}
