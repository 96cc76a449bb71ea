package release

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/factory"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

type promoteOptions struct {
	version, signKey string
	withEach         bool
	pacing           batchcmd.Pacing
	window           orderspec.Window
	selectOptions
	planOptions
}

func promoteCommand(via reach.Reach) *command.Command {
	opts := new(promoteOptions)
	opts.Many = true
	return &command.Command{
		Name:    "promote",
		Args:    "NAME=VERSION [MACHINE…|SELECTOR]",
		Summary: "give a good version to further machines",
		Help: `fleet adds a selection to a good version: by default, the selections of the earlier versions. The
version keeps its number, so its pilots run nothing, and pilots with a later version keep that
version. Nothing is uploaded. If the default selection covers several rings, fleet asks at a
terminal and warns in a script.

A promotion has its own pacing, and the version's window unless you give --window. If the
promotion fails, the version stays good for its pilots. fleet refuses a version whose health check
fails on all of its pilots.

The command needs a full member of an upgraded team. A job publishes the version again, for more
machines. fleet follows the orders as fleet run does, and has the same output and exit codes.`,
		Min:        1,
		Max:        -1,
		Positional: []*string{&opts.version},
		Flags: slices.Concat(command.JSONFlags(true), opts.flags(), opts.pacing.Flags().For("pacing"), batchcmd.WindowFlags(&opts.window).For("the start"), opts.planFlags()).With(
			batchcmd.WithEachFlag(&opts.withEach),
			keyring.Flag(&opts.signKey),
		),
		Run: factory.Run(func(ctx context.Context, c *factory.Call) error {
			if err := cmp.Or(fanout.CheckGroup(c.Call, opts.Group), opts.pacing.Check()); err != nil {
				return err
			}
			name, version, _ := strings.Cut(opts.version, "=")
			if version == "" {
				return fault.Usagef("name the version as NAME=VERSION, such as till=v5")
			}
			return withReleases(ctx, c, via, opts.signKey, []string{name}, func(o opened) error {
				return runPromote(ctx, c.Call, o, o.book.Release(name), version, opts)
			})
		}),
	}
}

func runPromote(ctx context.Context, c *command.Call, o opened, r *history.Release, version string, opts *promoteOptions) error {
	typed, err := opts.checkedSelection(ctx, c, o.client)
	if err := cmp.Or(err, r.CheckExists()); err != nil {
		return err
	}
	promotion, err := planner.ChoosePromotion(r, version, typed)
	if err != nil {
		return err
	}
	mark := promotion.Version.Mark()
	if promotion.Done && !c.WantsJSON() {
		c.Notef("%s is already for %s; fleet release sync leaves missing orders", mark, promotion.For)
		return nil
	}
	o.client.Batches.DryRun = opts.dryRun
	plan, err := o.book.PlanPromote(ctx, r, promotion, planner.PromoteOptions{Pacing: opts.pacing.Value, Window: &opts.window, WithEach: opts.withEach})
	if err != nil {
		return err
	}
	what := fmt.Sprintf("%s to %s", mark, promotion.For)
	return opts.carryOut(ctx, c, o, plan, headline{mark, "would promote " + what, "promoting " + what})
}
