package host

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/operator"
)

// agentdCall is a command of agentd that fleet runs over SSH on each selected machine.
type agentdCall struct {
	spec  fanout.Spec
	args  []string
	input []byte
	// outcome converts the command's output, or its error, to the result for one machine. "many" is true if the command
	// line can select more than one machine.
	outcome func(out []byte, err error, many bool) (fanout.Outcome, error)
	// overSSH, if set, replaces the single command that "args" and "input" describe.
	overSSH func(context.Context, *install.Env, operator.Link) ([]byte, error)
	// orOrder and asOrder are set if the command has --or-order. The order gets orderInput as its standard input.
	orOrder    *orOrderOptions
	asOrder    func(wire.MachineAgent) (choreOrder, error)
	orderInput []byte
}

func (call agentdCall) run(ctx context.Context, e *env, c *command.Call) error {
	if call.orOrder != nil {
		if err := call.orOrder.check(c); err != nil {
			return err
		}
	}
	sel, err := call.spec.Parse(c)
	if err != nil {
		return err
	}
	p, err := operator.CurrentPlane(c)
	if err != nil {
		return err
	}
	installer, err := e.installer(p, nil)
	if err != nil {
		return err
	}
	overSSH := func(ctx context.Context, o *fanout.One) (fanout.Outcome, error) {
		if o.Link == nil {
			return fanout.Outcome{}, fanout.NoDestination(o.Call, o.Machine)
		}
		out, err := call.runOverSSH(ctx, installer, *o.Link)
		return call.outcome(out, err, sel.Many())
	}
	if call.orOrder != nil && call.orOrder.on {
		return call.orOrder.run(ctx, e, chore{spec: call.spec, overSSH: overSSH, asOrder: call.asOrder, input: call.orderInput})
	}
	machines, err := sel.Machines(ctx, c, fanout.Linked)
	if err != nil {
		return err
	}
	return sel.Each(ctx, c, machines, overSSH, nil)
}

func (call agentdCall) runOverSSH(ctx context.Context, installer *install.Env, link operator.Link) ([]byte, error) {
	if call.overSSH != nil {
		return call.overSSH(ctx, installer, link)
	}
	return installer.Agentd(ctx, link, call.input, call.args...)
}
