package release

import (
	"cmp"
	"context"
	"fmt"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

type backOptions struct {
	releaseName, signKeyFile string
	toVersion                string
	timing                   orderspec.TimingFlags
	selectOptions
	planOptions
}

func backCommand(via reach.Reach) *command.Command {
	opts := new(backOptions)
	opts.PrefixOutput = true
	return &command.Command{
		Name:      "back",
		ArgsUsage: "NAME [MACHINE…|SELECTOR]",
		Summary:   "roll a release back to its previous good version",
		Help: `Machines on the latest version or promotion return to the good version before it. Other rings
are not affected. With MACHINE or a selector, only those machines are rolled back. fleet
requires a selection if another ring has a later version, or is the only ring whose health check
is failing.

If the latest version is not good, fleet cancels its waiting orders and rolls back only the
machines that may have started it. Running the command again then goes back one more version, so
fleet asks for confirmation on a terminal, and a script needs --yes or --to.

The earlier version gets a new number, so machines run it again with its original files, pacing
and window. Each machine keeps its latest per-machine file (--each). Only
--to can return to a version that was rolled back, so a second rollback does not undo the first.

fleet never skips an undecided version, and skips a lost version only after a member has
accepted the loss. Machines that are still on a lost version are rolled back only if you select
them. From a held version, fleet returns to the last version that is not held.

While machines are waiting for a rollback, rerunning the command with --window changes only
their window.

fleet follows the orders like fleet run, with the same output and exit codes.`,
		MinArgs:    1,
		MaxArgs:    -1,
		Positional: []*string{&opts.releaseName},
		Flags: command.JSONFlags(true).With(opts.flags()...).With(opts.planFlags()...).With(
			command.String(&opts.toVersion, "to", "", "install this good `VERSION` on the selected machines, for example after a hotfix"),
			windowFlag(&opts.timing),
			keyring.SignKeyFlag(&opts.signKeyFile),
		),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error {
			if err := cmp.Or(fanout.CheckGroupFlag(c.Call, opts.GroupOutput), checkWindow(opts.timing)); err != nil {
				return err
			}
			return withReleases(ctx, c, via, opts.signKeyFile, c.Args[:1], func(o loadedReleases) error { return runRollback(ctx, c.Call, o, opts) })
		}),
	}
}

func (opts *backOptions) chooseRollback(r *history.Release, typed *history.Selection) (planner.Rollback, error) {
	switch {
	case opts.toVersion == "":
		return planner.ChooseRollback(r, typed)
	case typed == nil:
		return planner.Rollback{}, fault.Usagef("--to needs MACHINE, --selector or --all")
	}
	return planner.ChooseRollbackTo(r, opts.toVersion, *typed)
}

func runRollback(ctx context.Context, c *command.Call, o loadedReleases, opts *backOptions) error {
	r := o.snapshot.Release(opts.releaseName)
	if err := r.CheckExists(); err != nil {
		return err
	}

	typed, err := opts.checkedSelection(ctx, c, o.client)
	if err != nil {
		return err
	}

	o.client.Batches.DryRun = opts.dryRun
	if pending := planner.PlanRollbackResend(r, typed, opts.toVersion); pending != nil && opts.timing.DailyWindowSet {
		plan, err := o.snapshot.PlanRollbackInNewWindow(ctx, r, pending, opts.timing)
		if err != nil {
			return err
		}
		what := fmt.Sprintf("the window of the rollback to %s", plan.Version)
		return opts.showAndApply(ctx, c, o, plan, planSummary{plan.Version, "would change " + what, "changing " + what})
	}

	rollback, err := opts.chooseRollback(r, typed)
	if err != nil {
		return err
	}

	plan, err := o.snapshot.PlanRollback(ctx, r, rollback, opts.timing)
	if err != nil {
		return err
	}

	mark := cmp.Or(plan.RestoredVersion, rollback.To.Mark())
	what := fmt.Sprintf("%s again, for %s", mark, plan.Selection)
	head := planSummary{mark, "would publish " + what, "publishing " + what}
	if plan.RestoredVersion.Number == 0 {
		what = fmt.Sprintf("%s at %s", rollback.Selection, mark)
		head = planSummary{mark, "would keep " + what, "keeping " + what}
	}

	return opts.showAndApply(ctx, c, o, plan, head)
}
