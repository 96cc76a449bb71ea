package batch

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/follow"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/reach"
	"fleet.example/fleet/core/workstation/view"
)

// stopWithin is how long fleet order cancel --running waits for the orders to end. It covers the ten seconds between
// SIGTERM and SIGKILL.
const stopWithin = 20 * time.Second

// Cancellation is the state of some orders after their waiting ones were cancelled.
type Cancellation struct {
	Found     *Found
	Cancelled int                // the orders that this command has cancelled
	Claimed   []wire.OrderRecord // the latest records of the orders that went on
	Unsent    map[string]error   // why a machine gets no stop
}

// NewCancellation compares the orders before and after their waiting ones were cancelled.
func NewCancellation(before, after *Found) *Cancellation {
	s := &Cancellation{Found: after, Unsent: map[string]error{}}
	hadEnded := map[string]bool{}
	for _, o := range before.Orders {
		hadEnded[o.Machine] = wire.OrderEnded(o.State)
	}
	for _, o := range after.Orders {
		switch {
		case !wire.OrderEnded(o.State):
			s.Claimed = append(s.Claimed, o)
		case o.State == wire.OrderCancelled && !hadEnded[o.Machine]:
			s.Cancelled++
		}
	}
	return s
}

// Stop sends a stop for each claimed order, and waits briefly for the machines.
func (s *Cancellation) Stop(ctx context.Context, c *command.Call, o *Client) error {
	machines, err := o.Machines(s.Claimed)
	if err != nil {
		return err
	}
	entries, err := o.submitter.Stop(ctx, machines, s.Claimed)
	if err != nil {
		return err
	}
	var told []fanout.Machine
	for i, e := range entries {
		e.Order.Argv = s.Claimed[i].Argv
		s.Claimed[i] = e.Order
		if e.Err != nil {
			s.Unsent[e.ID] = e.Err
		} else if !e.Order.Silent {
			told = append(told, e.Machine)
		}
	}
	within, cancel := context.WithTimeout(ctx, stopWithin)
	var waking sync.WaitGroup
	waking.Go(func() { wakeAll(within, c, o.submitter.Via, told) })
	follower := follow.New(c, o.Results, s.Claimed)
	err = follower.Until(within, func(o wire.OrderRecord) bool { return o.Silent || s.Refused(o) }, nil)
	timedOut := within.Err() != nil
	cancel()
	waking.Wait()
	s.Claimed = follower.Orders()
	if timedOut {
		return ctx.Err()
	}
	return err
}

// wakeAll tells the agents that SSH reaches to fetch their stops now. The others get them after their next check.
func wakeAll(ctx context.Context, c *command.Call, via reach.Reach, machines []fanout.Machine) {
	links := follow.NewLinks(via)
	defer links.Close()
	var group errgroup.Group
	group.SetLimit(fanout.DefaultParallel)
	for _, m := range machines {
		if links.Reaches(m) && ctx.Err() == nil {
			group.Go(func() error {
				links.PickUp(ctx, fanout.Alone(c, m), "")
				return nil
			})
		}
	}
	group.Wait()
}

// Refused reports whether an order goes on, because its stop was not sent or its machine has refused it.
func (s *Cancellation) Refused(o wire.OrderRecord) bool {
	obeyed := o.Stop == "" || o.Stop == wire.StopSent || o.Stop == wire.StopAccepted
	return !wire.OrderEnded(o.State) && (s.Unsent[o.Machine] != nil || !obeyed)
}

// Verdict returns an error unless all orders have ended. "stopped" says that the person gave --running.
func (s *Cancellation) Verdict(stopped bool) error {
	var open, refused, undoing int
	hint := ""
	for _, o := range s.Claimed {
		if !wire.OrderEnded(o.State) {
			open++
			if wire.PhaseRank(o.Phase) >= wire.PhaseRank(wire.PhaseUndo) {
				undoing++
			}
		}
		if s.Refused(o) {
			refused++
		}
		switch o.Stop {
		case wire.OrderNotAllowed:
			hint = "a limited key can end only the running orders that it has signed; ask another signer to cancel the order"
		case wire.OrderSignerUnknown, wire.OrderSignerExpired:
			hint = "the machine does not accept the key that signed the request; ask one of its signers to cancel the order"
		}
	}
	name := command.Quote(s.Found.Name)
	switch {
	case open == 0:
		return nil
	case !stopped:
		return fault.New(fault.Refused, wire.CodeConflict, "%s already running", view.Count(open, "order is", "orders are")).
			WithHint("to end them too: fleet order cancel --running %s", name)
	case refused > 0:
		return fault.New(fault.Refused, "not_stopped", "cannot end %s", view.Count(refused, "order", "orders")).WithHint("%s", hint)
	case undoing > 0:
		return fault.New(fault.NotYet, "not_yet", "%s being undone; another --running would end the undo", view.Count(undoing, "order is", "orders are")).
			WithHint("fleet order wait %s", name)
	}
	return fault.New(fault.NotYet, "not_yet", "%s not ended yet; a machine gets the request after its next check", view.Count(open, "order has", "orders have")).
		WithHint("fleet order wait %s", name)
}

// IsConflict reports whether the plane has refused to cancel an order because its machine has claimed it.
func IsConflict(err error) bool { return err != nil && fault.Of(err).Code == wire.CodeConflict }

// CancelWaiting cancels the orders that wait. It is no error if a machine has claimed its order meanwhile.
func (f *Finder) CancelWaiting(ctx context.Context, found *Found) error {
	if found.Batch != nil && !found.Single() {
		_, err := f.Client.CancelBatch(ctx, found.Batch.Submitter, found.Batch.ID)
		return err
	}
	var group errgroup.Group
	group.SetLimit(fanout.DefaultParallel)
	for _, o := range found.Orders {
		if o.State != wire.OrderWaiting {
			continue
		}
		group.Go(func() error {
			_, err := f.Results.CancelOrder(ctx, o.Machine, o.ID)
			if IsConflict(err) {
				return nil
			}
			return err
		})
	}
	return group.Wait()
}
