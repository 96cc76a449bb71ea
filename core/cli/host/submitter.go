package host

import (
	"context"

	"fleet.example/fleet/core/cli/ordercmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/order"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/printable"
	"fleet.example/fleet/core/wire"
)

// submitAtOnce limits concurrent order submissions. It does not limit how many orders --wait can wait for.
const submitAtOnce = 16

// submitter submits the same command to all selected machines.
type submitter struct {
	plane    *operator.Plane
	client   *planeclient.Client
	order    *wire.Order // template; the machine-specific fields are empty
	key      orderKey
	slots    chan struct{} // semaphore that limits concurrent submissions to submitAtOnce
	wait     bool          // wait for the end of each order
	many     bool          // the output is a list of results
	count    int           // the number of machines
	identity func(ctx context.Context, c *command.Call, m fanout.Machine) (*wire.Identity, error)
}

// find returns the machine that an argument names. Names come from the plane, so a compromised plane could
// reassign a name to another machine. find therefore returns an error if this computer knows the machine by
// another name.
func (s *submitter) find(ctx context.Context, _ *command.Call, word string) (fanout.Machine, error) {
	links, err := s.plane.Links()
	if err != nil {
		return fanout.Machine{}, err
	}
	l, found, err := operator.FindLink(links, word, true)
	if err != nil {
		return fanout.Machine{}, err
	}
	if found {
		return fanout.Machine{ID: l.Machine, Name: l.Name, Link: &l}, nil
	}
	m, err := ordercmd.MachineForOrders(ctx, s.plane, s.client, word)
	if err != nil {
		return m, err
	}
	a, err := s.plane.Address(m.ID)
	if err != nil {
		return m, err
	}
	known := a.Name
	if l, found, _ := operator.FindLink(links, m.ID, true); found {
		known, m.Link = l.Name, &l
	}
	if known != "" && known != m.Name && word != m.ID {
		return m, fault.New(fault.Refused, "renamed", "the machine %s is named %q at the plane, but this computer knows it as %q", m.ID, m.Name, known).
			WithHint("if somebody has renamed the machine, use its ID instead of the name")
	}
	return m, nil
}

// one submits the order to a single machine and, with --wait, waits for the result.
func (s *submitter) one(ctx context.Context, at *fanout.One) (fanout.Outcome, error) {
	select {
	case s.slots <- struct{}{}:
	case <-ctx.Done():
		return fanout.Outcome{}, ctx.Err()
	}
	o, err := s.submit(ctx, at)
	<-s.slots
	if err != nil {
		return fanout.Outcome{}, err
	}
	if o.State != wire.OrderWaiting {
		at.Notef("fleet: %s: the order %s was already submitted; its state is %s", at.Label(), o.ID, o.State)
	}
	done := fanout.Outcome{Words: o.ID, Show: func(c *command.Call) error {
		_, err := c.Stdout.Println(o.ID)
		return err
	}}
	if s.wait {
		if !s.many && !at.WantsJSON() {
			if err := done.Show(at.Call); err != nil {
				return done, err
			}
			done.Printed = true
		}
		if o, err = ordercmd.AwaitOrder(ctx, s.client, o, 0, s.count); err == nil {
			done.Exit, err = ordercmd.OrderExit(o)
		}
	}
	o.Schema, o.Argv = wire.SchemaOrder, s.order.Argv
	done.Document = o
	return done, err
}

func (s *submitter) submit(ctx context.Context, at *fanout.One) (wire.OrderRecord, error) {
	var none wire.OrderRecord
	a, err := s.address(ctx, at)
	if err != nil {
		return none, err
	}
	o := *s.order
	o.Machine, o.Audience, o.Recipient = at.ID, a.Audience, a.Recipient
	if o.ID == "" {
		o.ID = wire.NewOrderID()
	}
	text, err := o.Text()
	if err != nil {
		return none, fault.Usagef("%w", err)
	}
	signature, err := s.key.sign(at, text)
	if err != nil {
		return none, err
	}
	sealed, err := a.Submission(&o, text, signature)
	if err != nil {
		return none, err
	}
	got, err := s.client.SubmitOrder(ctx, sealed)
	// Save the command locally even if the response was lost, because the plane may have accepted the order. Do
	// not save it after a rejection: the ID may belong to an existing order with a different command.
	lost := err != nil && fault.Of(err).Exit == fault.Unreachable
	if err == nil || lost && s.plane.Submitted(o.Machine, o.ID) == nil {
		if err := s.plane.KeepSubmitted(o.Machine, operator.Submitted{ID: o.ID, Argv: o.Argv}); err != nil {
			at.Notef("fleet: cannot save the command of this order, so fleet order show will not print it: %s", err)
		}
	}
	if f := fault.Of(err); lost && f.Hint == "" {
		return none, f.WithHint("the plane may already have the order; repeat the command with --id %s, so that the order runs only once", o.ID)
	}
	return got, err
}

// address returns the address needed to send orders to a machine. If none is stored locally, it is fetched
// over SSH, provided that the machine is linked.
func (s *submitter) address(ctx context.Context, at *fanout.One) (order.Address, error) {
	known, err := s.plane.Address(at.ID)
	if err != nil {
		return order.Address{}, err
	}
	if known.Value == "" && at.Link != nil {
		var id *wire.Identity
		if id, err = s.identity(ctx, at.Call, at.Machine); err == nil {
			known, err = s.plane.LearnAddress(at.ID, order.AddressOf(*id), id.Version)
		}
	}
	name := command.Quote(at.Label())
	switch {
	case known.Value != "":
		return order.ParseAddress(known.Value)
	case ctx.Err() != nil:
		return order.Address{}, ctx.Err()
	case known.Version != "":
		return order.Address{}, fault.New(fault.Refused, "agent_too_old", "the agent of %s is too old for orders: it has version %s", at.Label(), known.Version).
			WithHint("fleet update %s", name)
	}
	// An old agent cannot print its order address, so suggest an update instead.
	if m, err := s.client.Machine(ctx, at.ID); err == nil && m.Agent.Version != "" && len(m.Agent.Answers) == 0 {
		return order.Address{}, fault.New(fault.Refused, "agent_too_old", "the agent of %s (version %s) or the plane is too old for orders", at.Label(), printable.Line(m.Agent.Version)).
			WithHint("fleet update %s", name)
	}
	why := "its SSH destination is not known"
	if err != nil {
		why = err.Error()
	}
	return order.Address{}, fault.New(fault.Refused, "no_address", "an order for %s needs the output of agentd id --audience, and fleet cannot fetch it over SSH: %s", at.Label(), why).
		WithHint("run agentd id --audience on the machine, and then run this on your computer, with that output as VALUE: fleet host audience %s VALUE", name)
}
