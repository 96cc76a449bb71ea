package release

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/cli/support/releasecmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/release"
)

// planOptions holds the flags that fleet release promote and back share.
type planOptions struct {
	dryRun, yes bool
	releasecmd.FollowOptions
}

func (opts *planOptions) planFlags() command.Flags {
	return command.Flags{
		command.Bool(&opts.dryRun, "dry-run", "only show what would change on each machine"),
		releasecmd.YesFlag(&opts.yes),
		command.Bool(&opts.Detach, "detach", "print the batch ID and do not wait"),
		fanout.GroupOutputFlag(&opts.GroupOutput),
	}
}

// planSummary sums up a plan.
type planSummary struct {
	version               wire.ReleaseMark
	dryRunText, applyText string // for a dry run, and for the real command
}

// showAndApply shows a plan. Unless the command is a dry run, it then applies the plan and follows the orders.
func (opts *planOptions) showAndApply(ctx context.Context, c *command.Call, o loadedReleases, plan *release.Plan, head planSummary) error {
	if !opts.dryRun && !c.WantsJSON() {
		c.Notef("%s", head.applyText)
	}

	releasecmd.ShowPlan(c, plan)
	if opts.dryRun {
		return cmp.Or(printDryRun(c, plan, head), releasecmd.DryRunError(plan))
	}

	sent, err := releasecmd.ConfirmAndApply(ctx, c, plan, opts.yes)
	if err != nil {
		return o.client.ReportAbandoned(sent.BatchName, sent.Targets, err)
	}

	return releasecmd.FollowAndConclude(ctx, o.client, o.snapshot, sent, opts.FollowOptions)
}

func printDryRun(c *command.Call, plan *release.Plan, head planSummary) error {
	if c.WantsJSON() {
		return c.PrintJSON(affectedVersionDoc{Schema: schemaChange, ReleaseMark: head.version, DryRun: true, Plan: plan.GroupOutcomesByEffect()})
	}
	_, err := c.Stdout.Printf("%s\n", head.dryRunText)
	return err
}
