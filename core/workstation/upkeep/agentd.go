package upkeep

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/env"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/operator"
)

// AgentdCall is a command of agentd that fleet runs over SSH on each selected machine.
type AgentdCall struct {
	Spec  fanout.Spec
	Args  []string
	Input []byte
	// Outcome converts the command's output, or its error, to the result for one machine. "many" is true if the command
	// line can select more than one machine.
	Outcome func(out []byte, err error, many bool) (fanout.Outcome, error)
	// overSSH, if set, replaces the single command that "args" and "input" describe.
	OverSSH func(context.Context, *install.Env, operator.Link) ([]byte, error)
	// OrOrder and asOrder are set if the command has --or-order. The order gets orderInput as its standard input.
	OrOrder    *Options
	AsOrder    func(wire.MachineAgent) (Order, error)
	OrderInput []byte
}

func (call AgentdCall) Run(ctx context.Context, e *env.Env, c *command.Call) error {
	if call.OrOrder != nil {
		if err := call.OrOrder.Check(c); err != nil {
			return err
		}
	}
	sel, err := call.Spec.Parse(c)
	if err != nil {
		return err
	}
	p, err := operator.CurrentPlane(c)
	if err != nil {
		return err
	}
	installer, err := e.Installer(p, nil)
	if err != nil {
		return err
	}
	overSSH := func(ctx context.Context, o *fanout.One) (fanout.Outcome, error) {
		if o.Link == nil {
			return fanout.Outcome{}, fanout.NoDestination(o.Call, o.Machine)
		}
		out, err := call.runOverSSH(ctx, installer, *o.Link)
		return call.Outcome(out, err, sel.Many())
	}
	if call.OrOrder != nil && call.OrOrder.On {
		return call.OrOrder.Run(ctx, e, Chore{Spec: call.Spec, OverSSH: overSSH, AsOrder: call.AsOrder, input: call.OrderInput})
	}
	machines, err := sel.Machines(ctx, c, fanout.Linked)
	if err != nil {
		return err
	}
	return sel.Each(ctx, c, machines, overSSH, nil)
}

func (call AgentdCall) runOverSSH(ctx context.Context, installer *install.Env, link operator.Link) ([]byte, error) {
	if call.OverSSH != nil {
		return call.OverSSH(ctx, installer, link)
	}
	return installer.Agentd(ctx, link, call.Input, call.Args...)
}
