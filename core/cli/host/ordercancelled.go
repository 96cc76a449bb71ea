package host

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/cli/follow"
	"fleet.example/fleet/core/cli/ordercmd"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/fanout"
)

// stopWithin is how long fleet order cancel --running waits for the orders to end. It covers the ten seconds between
// SIGTERM and SIGKILL.
const stopWithin = 20 * time.Second

// cancellation is the state of some orders after their waiting ones were cancelled.
type cancellation struct {
	found     *ordercmd.Found
	cancelled int                // the orders that this command has cancelled
	claimed   []wire.OrderRecord // the latest records of the orders that went on
	unsent    map[string]error   // why a machine gets no stop
}

func newCancellation(before, after *ordercmd.Found) *cancellation {
	s := &cancellation{found: after, unsent: map[string]error{}}
	hadEnded := map[string]bool{}
	for _, o := range before.Orders {
		hadEnded[o.Machine] = wire.OrderEnded(o.State)
	}
	for _, o := range after.Orders {
		switch {
		case !wire.OrderEnded(o.State):
			s.claimed = append(s.claimed, o)
		case o.State == wire.OrderCancelled && !hadEnded[o.Machine]:
			s.cancelled++
		}
	}
	return s
}

// stop sends a stop for each claimed order, and waits briefly for the machines.
func (s *cancellation) stop(ctx context.Context, c *command.Call, o *orderer) error {
	machines, err := o.Machines(s.claimed)
	if err != nil {
		return err
	}
	entries, err := o.submitter.Stop(ctx, machines, s.claimed)
	if err != nil {
		return err
	}
	var told []fanout.Machine
	for i, e := range entries {
		e.Order.Argv = s.claimed[i].Argv
		s.claimed[i] = e.Order
		if e.Err != nil {
			s.unsent[e.ID] = e.Err
		} else if !e.Order.Silent {
			told = append(told, e.Machine)
		}
	}
	within, cancel := context.WithTimeout(ctx, stopWithin)
	var waking sync.WaitGroup
	waking.Go(func() { wakeAll(within, c, o.submitter.Via, told) })
	follower := follow.New(c, o.Client, s.claimed)
	err = follower.Until(within, func(o wire.OrderRecord) bool { return o.Silent || s.refused(o) }, nil)
	timedOut := within.Err() != nil
	cancel()
	waking.Wait()
	s.claimed = follower.Orders()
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

// refused reports whether an order goes on, because its stop was not sent or its machine has refused it.
func (s *cancellation) refused(o wire.OrderRecord) bool {
	obeyed := o.Stop == "" || o.Stop == wire.StopSent || o.Stop == wire.StopAccepted
	return !wire.OrderEnded(o.State) && (s.unsent[o.Machine] != nil || !obeyed)
}

func (s *cancellation) print(c *command.Call, finder *ordercmd.Finder) error {
	latest := map[string]wire.OrderRecord{}
	for _, o := range s.claimed {
		latest[o.Machine] = o
		if err := s.unsent[o.Machine]; err != nil && s.refused(o) {
			follow.NoteFailure(c, view.MachineName(o.MachineName, o.Machine), err)
		}
	}
	for i, o := range s.found.Orders {
		if newer, has := latest[o.Machine]; has {
			s.found.Orders[i] = newer
		}
	}
	lines := s.claimed
	switch {
	case c.WantsJSON() && s.found.Single():
		return ordercmd.PrintOrder(c, s.found.Orders[0])
	case c.WantsJSON():
		return c.Print(finder.Describe(s.found))
	case s.found.Single():
		lines = s.found.Orders
	default:
		c.Stdout.Printf("%s  %s cancelled\n", s.found.Name, view.Count(s.cancelled, "order", "orders"))
	}
	for _, o := range lines {
		c.Stdout.Printf("%s  %s\n", view.OrderName(o), view.OrderState(o))
	}
	return nil
}

// verdict returns an error unless all orders have ended. "stopped" says that the person gave --running.
func (s *cancellation) verdict(stopped bool) error {
	var open, refused int
	hint := ""
	for _, o := range s.claimed {
		if !wire.OrderEnded(o.State) {
			open++
		}
		if s.refused(o) {
			refused++
		}
		switch o.Stop {
		case wire.OrderNotAllowed:
			hint = "a limited key can end only the running orders that it has signed; ask another signer to cancel the order"
		case wire.OrderSignerUnknown, wire.OrderSignerExpired:
			hint = "the machine does not accept the key that signed the stop; ask one of its signers to cancel the order"
		}
	}
	name := command.Quote(s.found.Name)
	switch {
	case open == 0:
		return nil
	case !stopped:
		return fault.New(fault.Refused, wire.CodeConflict, "%s already running", view.Count(open, "order is", "orders are")).
			WithHint("to end them too: fleet order cancel --running %s", name)
	case refused > 0:
		return fault.New(fault.Refused, "not_stopped", "%s not stopped", view.Count(refused, "order was", "orders were")).WithHint("%s", hint)
	}
	return fault.New(fault.NotYet, "not_yet", "%s not ended yet; a machine gets its stop after its next check", view.Count(open, "order has", "orders have")).
		WithHint("fleet order wait %s", name)
}
