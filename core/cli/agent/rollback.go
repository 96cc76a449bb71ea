package agent

import (
	"context"
	"slices"

	"fleet.example/fleet/core/cli/support/agentmaint"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/localstate"
)

var rollbackSpec = fanout.CommandSpec{DryRunVerb: "roll back", NeedsMatchIfStrict: true, NeedsSSHLink: true}

type rollbackOptions struct {
	orderFallback agentmaint.Options
}

func rollbackCommand(b installenv.Build) *command.Command {
	opts := &rollbackOptions{orderFallback: agentmaint.Options{SkipsUnjoined: true}}
	return &command.Command{
		Name:      "rollback",
		ArgsUsage: "MACHINE…|SELECTOR",
		Summary:   "roll machines back to their previous agent version",
		Help: `Running sessions continue. If the previous version does not check in, the machine automatically
returns to the current one. A second rollback undoes the first, so in a script that may be
rerun, select the machines with --agent-version and the version you are rolling back from.

` + agentmaint.OrOrderHelp,
		MaxArgs: -1,
		Flags:   slices.Concat(command.JSONFlags(true), rollbackSpec.Flags(), opts.orderFallback.Flags()),
		Run:     factory.AdaptRun(installenv.WithEnv(b, opts.run)),
	}
}

func (opts *rollbackOptions) run(ctx context.Context, e *installenv.Env, c *factory.Call) error {
	sel, err := opts.orderFallback.ParseSelection(c.Call, rollbackSpec)
	if err != nil {
		return err
	}
	installer, err := opts.orderFallback.NewInstaller(e, sel)
	if err != nil {
		return err
	}
	opts.orderFallback.BatchID = wire.NewRollbackBatchID()
	return opts.orderFallback.RunChange(ctx, c, sel, rollbackChange{installer})
}

// rollbackChange implements agentmaint.Change.
type rollbackChange struct{ installer *agentmaint.Installer }

func (r rollbackChange) OverSSH(ctx context.Context, one *fanout.MachineCall) (fanout.Outcome, error) {
	outcome, err := r.installer.RunOnMachine(ctx, one, "rolled back", rollBack)
	return warnAgainstSecondRollback(one.DisplayName(), outcome, err)
}

// warnAgainstSecondRollback replaces the advice for a failure after which the machine may have switched versions.
func warnAgainstSecondRollback(machine string, outcome fanout.Outcome, err error) (fanout.Outcome, error) {
	doc, _ := outcome.JSONDocument.(*wire.InstallResult)
	if err == nil || !steps.RollbackMayHaveSwitched(doc, err) {
		return outcome, err
	}

	outcome.UnsafeToRepeat = true
	const text = "the machine may have rolled back, and a second rollback would undo that; to see its version"
	return outcome, fault.Of(err).WithSteps(remedy.Inspect(text, "show", machine))
}

func rollBack(ctx context.Context, in *install.Env, link localstate.Link) (*wire.InstallResult, error) {
	return in.Rollback(ctx, link)
}

// AsOrder returns the rollback as an order. It replaces any rollback that is still waiting, because running both would
// undo the first.
func (rollbackChange) AsOrder(agent wire.MachineAgent) (agentmaint.Order, error) {
	order := agentmaint.AgentdOrder("rollback")
	order.Replaces = "fleet-rollback"
	order.MayDowngradeAgent = true
	return order, agentmaint.RequireMaintenanceOrders(agent)
}
