package release

import (
	"context"
	"slices"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/factory"
	"fleet.example/fleet/core/cli/support/releasecmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/release"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
	"fleet.example/fleet/core/workstation/team"
)

const schemaSync = "fleet.release-sync/v1"

type syncDoc struct {
	Schema string         `json:"schema"`
	DryRun bool           `json:"dry_run"`
	Steps  []release.Step `json:"steps"`
	Plans  []syncPlan     `json:"plans,omitempty"`
}

type syncPlan struct {
	Release string           `json:"release"`
	Plan    []planner.Change `json:"plan"`
}

type syncOptions struct {
	release.Sync
	again   []string
	each    string
	eachSet bool
	dryRun  bool
	yes     bool
	signKey string
}

func syncCommand(via reach.Reach) *command.Command {
	opts := new(syncOptions)
	return &command.Command{
		Name:    "sync",
		Args:    "[NAME…]",
		Summary: "leave the orders that machines lack",
		Help: `Each machine that lacks the latest good version that selects it gets an order, with the version's
pacing and window. That includes machines whose orders have expired. A machine that no version
selects any more loses its waiting orders and the release's check. fleet does not wait for the
machines. It also removes the versions that nobody needs from the depot.

--each adds entries for further machines to one release, and changes no entry.

--again installs a machine's version once more, and concerns no other machine. With --each, the
machine first gets its new entry, which all versions use from then on. The result does not change
whether the version is good. --again needs an upgraded team.

--accept-gap forgets the versions, promotions and entries that the depot has lost. A machine that has
a lost version keeps it. Other machines get what the depot has; --dry-run shows that first.
It needs an upgraded team; other teams use fleet run --accept-gap.

You can repeat the command. It prints nothing if there is nothing to do, so it suits cron. It
signs orders, so it needs the key of a full member there.

The exit code is 3 if a release is held or undecided, or if a machine cannot get its order.`,
		Max: -1,
		Flags: command.JSONFlags(false).With(
			command.Bool(&opts.dryRun, "dry-run", "only show what would change on each machine"),
			command.Bool(&opts.Failed, "failed", "also repeat the orders that have failed"),
			command.Bool(&opts.AcceptGap, "accept-gap", "go on without the versions that the depot has lost"),
			command.Strings(&opts.again, "again", "install the version once more on these `MACHINES`: names, or a selector such as site=moor"),
			command.String(&opts.each, "each", "", "first add the entries in `DIR` that the release lacks").SetAnywhere(&opts.eachSet),
			windowFlag(&opts.Window),
			releasecmd.YesFlag(&opts.yes),
			batchcmd.WithEachFlag(&opts.WithEach),
			keyring.Flag(&opts.signKey),
		),
		Run: factory.Run(func(ctx context.Context, c *factory.Call) error {
			opts.Each = batch.EachDir(opts.each)
			err := opts.readAgain(c.Args)
			if err != nil {
				return err
			}
			if opts.eachSet && (opts.each == "" || len(c.Args) != 1) {
				return fault.Usagef("--each needs a directory, and the name of one release")
			}
			if opts.AcceptGap && len(c.Args) != 1 {
				return fault.Usagef("--accept-gap needs the name of one release")
			}
			if opts.Window.DailySet && opts.Again == nil {
				return fault.Usagef("--window needs --again")
			}
			if err := checkWindow(opts.Window); err != nil {
				return err
			}
			return releasecmd.WithClient(c, via, opts.signKey, func(client *batchcmd.Client) error { return runSync(ctx, c.Call, client, opts) })
		}),
	}
}

// readAgain sets Again from the flag. releases has the arguments of the command.
func (opts *syncOptions) readAgain(releases []string) error {
	switch {
	case len(opts.again) == 0:
		return nil
	case slices.Contains(opts.again, "-l") || slices.Contains(opts.again, "--selector"):
		return fault.Usagef("--again takes a selector without -l").WithSteps(remedy.Fix("leave out -l, as in --again site=moor"))
	case len(releases) == 0:
		return fault.Usagef("--again needs the name of one release")
	case len(releases) > 1:
		return fault.Usagef("--again works on one release, but the command has %d arguments", len(releases)).WithSteps(remedy.Fix("for several machines, repeat --again"))
	}
	scope, err := team.ParseScope("--again", opts.again)
	if err != nil {
		return err
	}
	opts.Again = &history.Selection{Names: scope.Names, Selector: scope.Selector}
	return nil
}

func runSync(ctx context.Context, c *command.Call, client *batchcmd.Client, opts *syncOptions) error {
	client.DryRun = opts.dryRun
	client.SkipsCache = opts.AcceptGap
	book, err := release.Open(ctx, client.Batches, c.Args...)
	if err != nil {
		return err
	}
	var plans []syncPlan
	opts.Show = func(plan *planner.Preview) {
		releasecmd.ShowSync(c, plan, opts.dryRun)
		plans = append(plans, syncPlan{plan.Version.Name, plan.Changes()})
	}
	opts.Confirm = func(doubts []string) error { return releasecmd.Confirm(ctx, c, doubts, opts.yes || opts.dryRun) }
	steps, err := book.Sync(ctx, opts.Sync)
	if err != nil && len(steps) == 0 {
		return err
	}
	if !c.WantsJSON() {
		releasecmd.NoteSteps(c, steps, releasecmd.Noting{DryRun: opts.dryRun, Withheld: opts.dryRun || opts.eachSet || opts.Again != nil || c.Interactive()})
	} else if err := c.Print(syncDoc{schemaSync, opts.dryRun, steps, plans}); err != nil {
		return err
	}
	switch {
	case err != nil:
		return err
	case slices.ContainsFunc(steps, release.Step.HasFailed):
		return fault.New(fault.Partial, "partial", "some machines still lack their orders")
	case len(steps) == 0 && c.Interactive() && !c.WantsJSON():
		c.Notef("no machine lacks an order")
	}
	return nil
}
