package ordercmd

import (
	"context"
	"errors"
	"strings"

	"fleet.example/fleet/core/cli/attach"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire"
)

func orderOutputCommand(via reach.Reach) *command.Command {
	return &command.Command{Name: "output", Args: "ORDER", Summary: "print the output of an order", Min: 1, Max: 1,
		Help: `The output stays on the machine, so fleet connects to the machine over SSH. If the command
still runs, fleet follows its output until the end. An interrupt ends only this command.

With MACHINE/ID, fleet does not need the plane. The machine keeps the output as long as that
of other sessions: see fleet help attach.`,
		Run: func(ctx context.Context, c *command.Call) error { return runOrderOutput(ctx, c, via) }}
}

func runOrderOutput(ctx context.Context, c *command.Call, via reach.Reach) error {
	machine, id, named := strings.Cut(c.Arg(0), "/")
	if named && wire.IsOrderID(id) && fanout.CheckWord(machine) == nil {
		return orderOutput(ctx, c, via, machine, id)
	}
	client, o, err := lookUp(ctx, c, c.Arg(0))
	if err != nil {
		return err
	}
	defer client.Close()
	if o.State == wire.OrderWaiting || wire.OrderEnded(o.State) && o.StartedAt == nil {
		return noOutput(o)
	}
	return orderOutput(ctx, c, via, o.Machine, o.ID)
}

func orderOutput(ctx context.Context, c *command.Call, via reach.Reach, machine, id string) error {
	m, err := via.Find(ctx, c, machine)
	if err != nil {
		return err
	}
	agent, err := via.AgentOf(ctx, fanout.Alone(c, m))
	if err != nil {
		return err
	}
	defer agent.Close()
	list, err := agent.Sessions(ctx)
	if err != nil {
		return err
	}
	for _, s := range list.Sessions {
		if s.Order != id {
			continue
		}
		err := attach.Follow(ctx, agent, s.ID)
		if errors.As(err, new(*command.Exit)) {
			return nil // the order's exit code does not matter, because the person asked only for the output
		}
		return err
	}
	if _, client, err := operator.Connect(c); err == nil {
		defer client.Close()
		if o, err := client.Order(ctx, m.ID, id); err == nil {
			return noOutput(o)
		}
	}
	return fault.New(fault.NotFound, wire.CodeNotFound, "%s has no output for the order %s", m.Label(), id)
}

// noOutput returns the error for an order that has no session on its machine.
func noOutput(o wire.OrderRecord) error {
	name := orderName(o)
	switch {
	case !wire.OrderEnded(o.State):
		return fault.New(fault.NotYet, "not_yet", "the order %s has not started: it is %s", name, orderState(o)).
			WithHint("fleet order wait %s", command.Quote(name))
	case o.StartedAt == nil:
		return fault.New(fault.NotFound, wire.CodeNotFound, "the order %s did not run: it is %s", name, orderState(o))
	}
	return fault.New(fault.NotFound, wire.CodeNotFound, "the machine has removed the output of the order %s", name)
}
