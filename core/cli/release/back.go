package release

import (
	"cmp"
	"context"
	"fmt"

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

type backOptions struct {
	name, signKey string
	to            string
	window        orderspec.Window
	selectOptions
	planOptions
}

func backCommand(via reach.Reach) *command.Command {
	opts := new(backOptions)
	opts.Many = true
	return &command.Command{
		Name:    "back",
		Args:    "NAME [MACHINE…|SELECTOR]",
		Summary: "publish the previous good version again",
		Help: `The machines of the latest version or promotion return to the good version before it. Other rings
stay as they are. With MACHINE or a selector, only those machines return. fleet asks for a
selection if another ring has a later version, or is the only ring that fails its health check.

If the latest version is not good, fleet cancels its waiting orders, and rolls back only the
machines that may have begun it. That needs an upgraded team. A second command then goes one version
further back, so it asks at a terminal and warns in a script.

The earlier version gets a new number, so the machines run it again, with its files, pacing and
window. In an upgraded team, each machine keeps its latest entry of --each. Only --to returns to
a version that was taken back, so a second command does not undo the first. fleet never steps over
an undecided version, and over a lost version only after a member has accepted the loss. Machines
that keep a lost version leave it only if you select them. From a held version, fleet returns to
the last one that is not held.

While machines wait for a rollback, the same command with --window only changes their window.

fleet follows the orders as fleet run does, and has the same output and exit codes.`,
		Min:        1,
		Max:        -1,
		Positional: []*string{&opts.name},
		Flags: command.JSONFlags(true).With(opts.flags()...).With(opts.planFlags()...).With(
			command.String(&opts.to, "to", "", "give the selected machines this good `VERSION`, as after a hotfix"),
			windowFlag(&opts.window),
			keyring.Flag(&opts.signKey),
		),
		Run: factory.Run(func(ctx context.Context, c *factory.Call) error {
			if err := cmp.Or(fanout.CheckGroup(c.Call, opts.Group), checkWindow(opts.window)); err != nil {
				return err
			}
			return withReleases(ctx, c, via, opts.signKey, c.Args[:1], func(o opened) error { return runBack(ctx, c.Call, o, opts) })
		}),
	}
}

func (opts *backOptions) choose(r *history.Release, typed *history.Selection) (planner.Rollback, error) {
	switch {
	case opts.to == "":
		return planner.ChooseRollback(r, typed)
	case typed == nil:
		return planner.Rollback{}, fault.Usagef("--to needs MACHINE, --selector or --all")
	}
	return planner.ChooseRollbackTo(r, opts.to, *typed)
}

func runBack(ctx context.Context, c *command.Call, o opened, opts *backOptions) error {
	r := o.book.Release(opts.name)
	if err := r.CheckExists(); err != nil {
		return err
	}
	typed, err := opts.checkedSelection(ctx, c, o.client)
	if err != nil {
		return err
	}
	o.client.Batches.DryRun = opts.dryRun
	if pending := planner.PendingRollback(r, typed, opts.to); pending != nil && opts.window.DailySet {
		plan, err := o.book.PlanNewWindow(ctx, r, pending, opts.window)
		if err != nil {
			return err
		}
		what := fmt.Sprintf("the window of the rollback to %s", plan.Version)
		return opts.carryOut(ctx, c, o, plan, headline{plan.Version, "would change " + what, "changing " + what})
	}
	rollback, err := opts.choose(r, typed)
	if err != nil {
		return err
	}
	plan, err := o.book.PlanBack(ctx, r, rollback, opts.window)
	if err != nil {
		return err
	}
	mark := cmp.Or(plan.Restores, rollback.To.Mark())
	what := fmt.Sprintf("%s again, for %s", mark, plan.For)
	head := headline{mark, "would publish " + what, "publishing " + what}
	if plan.Restores.Number == 0 {
		what = fmt.Sprintf("%s at %s", rollback.For, mark)
		head = headline{mark, "would keep " + what, "keeping " + what}
	}
	return opts.carryOut(ctx, c, o, plan, head)
}
