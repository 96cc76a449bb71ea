package host

import (
	"context"
	"slices"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/operator"
)

var rollbackSpec = fanout.Spec{Does: "roll back", Linked: true}

type rollbackOptions struct {
	orOrder orOrderOptions
}

func rollbackCommand(b Build) *command.Command {
	opts := new(rollbackOptions)
	return &command.Command{
		Name:    "rollback",
		Args:    "MACHINE…|SELECTOR",
		Summary: "return machines to the version before the last update",
		Help: `Running sessions continue. If the previous version does not check in, the machine
returns to the current one by itself. A second rollback undoes the first.

` + orOrderHelp,
		Max:   -1,
		Flags: slices.Concat(command.JSONFlags(true), rollbackSpec.Flags(), opts.orOrder.flags()),
		Run:   withEnv(b, opts.run),
	}
}

func (opts *rollbackOptions) run(ctx context.Context, e *env, c *command.Call) error {
	if err := opts.orOrder.check(c); err != nil {
		return err
	}
	if opts.orOrder.on {
		return changeOrOrder(ctx, e, &opts.orOrder, chore{spec: rollbackSpec, asOrder: rollbackOrder}, "rolled back", rollBack)
	}
	return changeMachines(ctx, e, c, rollbackSpec, "rolled back", rollBack)
}

func rollBack(ctx context.Context, in *install.Env, link operator.Link) (*wire.Install, error) {
	return in.Rollback(ctx, link)
}

// rollbackOrder replaces a rollback that still waits, because the second one would undo the first.
func rollbackOrder(agent wire.MachineAgent) (choreOrder, error) {
	order := agentdOrder("rollback")
	order.Replaces = "fleet-rollback"
	return order, requireNewAgent(agent)
}
