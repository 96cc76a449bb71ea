package agent

import (
	"context"
	"slices"

	"fleet.example/fleet/core/cli/support/agentmaint"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/localstate"
)

var rollbackSpec = fanout.CommandSpec{DryRunVerb: "roll back", NeedsMatch: true, NeedsSSHLink: true}

type rollbackOptions struct {
	orderFallback agentmaint.Options
	forward       bool
}

func rollbackCommand(b installenv.Build) *command.Command {
	opts := &rollbackOptions{orderFallback: agentmaint.Options{SkipsUnjoined: true}}
	return &command.Command{
		Name:      "rollback",
		ArgsUsage: "MACHINE…|SELECTOR",
		Summary:   "roll machines back to their previous agent version",
		Help: `Running sessions continue. If the previous version does not check in, the machine automatically
returns to the current one. A second rollback changes nothing, so you can repeat the command.

fleet update goes forward again. So does --forward, which needs no download because the machine
still has the version that it left.

` + agentmaint.OrOrderHelp,
		MaxArgs: -1,
		Flags: slices.Concat(
			command.JSONFlags(true).With(command.Bool(&opts.forward, "forward", "undo a rollback, without a download")),
			rollbackSpec.Flags(),
			opts.orderFallback.Flags(),
		),
		Run: factory.AdaptRun(installenv.WithEnv(b, opts.run)),
	}
}

func (opts *rollbackOptions) run(ctx context.Context, e *installenv.Env, c *factory.Call) error {
	sel, err := opts.orderFallback.ParseSelection(c.Call, rollbackSpec)
	if err != nil {
		return err
	}
	if opts.forward {
		sel.Spec.DryRunVerb = "undo its rollback"
	}
	if filter := sel.Filter(); filter != nil && filter.AgentVersion != "" { // an earlier run may have left no such machine
		sel.Spec.NeedsMatch = false
	}

	installer, err := opts.orderFallback.NewInstaller(e, sel)
	if err != nil {
		return err
	}
	return opts.orderFallback.RunChange(ctx, c, sel, rollbackChange{installer, opts.forward})
}

// rollbackChange implements agentmaint.Change.
type rollbackChange struct {
	installer *agentmaint.Installer
	forward   bool
}

func (r rollbackChange) OverSSH(ctx context.Context, one *fanout.MachineCall) (fanout.Outcome, error) {
	done := "rolled back"
	if r.forward {
		done = "went forward"
	}
	return r.installer.RunOnMachine(ctx, one, done, func(ctx context.Context, in *install.Env, link localstate.Link) (*wire.InstallResult, error) {
		return in.Rollback(ctx, link, r.forward)
	})
}

// AsOrder returns the rollback as an order. It replaces any rollback that is still waiting.
func (r rollbackChange) AsOrder(agent wire.MachineAgent) (agentmaint.Order, error) {
	args := []string{"rollback"}
	if r.forward {
		args = append(args, "--forward")
	}

	order := agentmaint.ShellOrder(agentmaint.RollbackScript, args...)
	order.Replaces = "fleet-rollback"
	return order, agentmaint.RequireMaintenanceOrders(agent)
}
