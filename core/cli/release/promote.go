package release

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/support/batchcmd"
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

type promoteOptions struct {
	nameAndVersion, signKeyFile string
	sendEachToUnconfirmed       bool
	pacing                      batchcmd.PacingOptions
	timing                      orderspec.TimingFlags
	selectOptions
	planOptions
}

func promoteCommand(via reach.Reach) *command.Command {
	opts := new(promoteOptions)
	opts.PrefixOutput = true
	return &command.Command{
		Name:      "promote",
		ArgsUsage: "NAME=VERSION [MACHINE…|SELECTOR]",
		Summary:   "roll out a good version to more machines",
		Help: `fleet adds a selection to a good version: by default, the selections of the earlier versions.
The version keeps its number, so its pilot machines do not run it again, and pilots with a later
version keep that version. Nothing is uploaded. If the default selection covers several rings,
fleet asks for confirmation on a terminal and warns in a script.

A promotion has its own pacing, and uses the version's window unless you pass --window. If the
promotion fails, the version stays good for its pilots. fleet refuses to promote a version whose
health check is failing on all of its pilots, or was failing on the last pilot that had it.
It also refuses machines that the version's author has no access to because of --on.

This command requires a member with full access. A job should instead
publish the version again with more machines selected. fleet follows the orders like fleet run,
with the same output and exit codes.`,
		MinArgs:    1,
		MaxArgs:    -1,
		Positional: []*string{&opts.nameAndVersion},
		Flags: slices.Concat(command.JSONFlags(true), opts.flags(), opts.pacing.Flags().InHelpSection("pacing"),
			batchcmd.SchedulingFlags(&opts.timing).InHelpSection("scheduling"), opts.planFlags()).With(
			batchcmd.WithEachFlag(&opts.sendEachToUnconfirmed),
			keyring.SignKeyFlag(&opts.signKeyFile),
		),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error {
			if err := cmp.Or(fanout.CheckGroupFlag(c.Call, opts.GroupOutput), opts.pacing.Check()); err != nil {
				return err
			}
			name, version, _ := strings.Cut(opts.nameAndVersion, "=")
			if version == "" {
				return fault.Usagef("specify the version as NAME=VERSION, such as till=v5")
			}
			return withReleases(ctx, c, via, opts.signKeyFile, []string{name}, func(o loadedReleases) error {
				return runPromote(ctx, c.Call, o, o.snapshot.Release(name), version, opts)
			})
		}),
	}
}

func runPromote(ctx context.Context, c *command.Call, o loadedReleases, r *history.Release, version string, opts *promoteOptions) error {
	typed, err := opts.checkedSelection(ctx, c, o.client)
	if err != nil {
		return err
	}
	if err := r.CheckExists(); err != nil {
		return err
	}

	promotion, err := planner.ChoosePromotion(r, version, typed)
	if err != nil {
		return err
	}

	mark := promotion.Version.Mark()
	if promotion.SelectionAlreadyCovered && !c.WantsJSON() {
		c.Notef("%s already covers %s; fleet release sync queues any missing orders", mark, promotion.Selection)
		return nil
	}

	o.client.Batches.DryRun = opts.dryRun
	plan, err := o.snapshot.PlanPromote(ctx, r, promotion,
		planner.PromoteOptions{Pacing: opts.pacing.ForBatchSize, Timing: &opts.timing, SendEachToUnjoined: opts.sendEachToUnconfirmed})
	if err != nil {
		return err
	}

	what := fmt.Sprintf("%s to %s", mark, promotion.Selection)
	return opts.showAndApply(ctx, c, o, plan, planSummary{mark, "would promote " + what, "promoting " + what})
}
