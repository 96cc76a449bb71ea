package host

import (
	"context"
	"slices"

	"fleet.example/fleet/core/cli/agentcmd"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/fanout"
)

type restartOptions struct {
	orOrder orOrderOptions
	via     reach.Reach
}

var restartSpec = fanout.Spec{Does: "restart", Linked: true}

func restartCommand(b Build, via reach.Reach) *command.Command {
	opts := &restartOptions{via: via}
	return &command.Command{
		Name:    "restart",
		Args:    "MACHINE…|SELECTOR",
		Summary: "restart the agent of a machine",
		Help:    "Running sessions continue. If the agent is not running, fleet starts it, unless a person stopped it. In that case, use fleet start.\n\n" + orOrderHelp,
		Max:     -1,
		Flags:   slices.Concat(command.JSONFlags(true), restartSpec.Flags(), opts.orOrder.flags()),
		Run:     withEnv(b, opts.run),
	}
}

func (opts *restartOptions) run(ctx context.Context, e *env, c *command.Call) error {
	if err := opts.orOrder.check(c); err != nil {
		return err
	}
	restart := agentcmd.Restart(opts.via)
	if opts.orOrder.on {
		return opts.orOrder.run(ctx, e, chore{spec: restartSpec, overSSH: restart, asOrder: restartOrder})
	}
	selection, err := restartSpec.Parse(c)
	if err != nil {
		return err
	}
	machines, err := selection.Machines(ctx, c, opts.via.Find)
	if err != nil {
		return err
	}
	return selection.Each(ctx, c, machines, restart, nil)
}

// restartOrder is a repair, because an order that hangs is a usual reason for a restart.
func restartOrder(agent wire.MachineAgent) (choreOrder, error) {
	order := agentdOrder("restart")
	order.InTurn = false
	order.Repair = true
	return order, requireNewAgent(agent)
}
