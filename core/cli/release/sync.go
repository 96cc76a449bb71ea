package release

import (
	"context"
	"slices"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/releasecmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/factory"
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
	Schema      string               `json:"schema"`
	DryRun      bool                 `json:"dry_run"`         // true if --dry-run prevented the orders
	StepResults []release.SyncResult `json:"steps"`           // one entry for each version that needed work
	Plans       []syncPlan           `json:"plans,omitempty"` // the planned changes for each release
}

type syncPlan struct {
	Release string           `json:"release"` // the release's name
	Plan    []planner.Change `json:"plan"`    // the changes, each with its machines
}

type syncOptions struct {
	release.SyncOptions
	reinstallOn      []string
	perMachineDir    string
	perMachineDirSet bool
	dryRun           bool
	yes              bool
	signKeyFile      string
}

func syncCommand(via reach.Reach) *command.Command {
	opts := new(syncOptions)
	return &command.Command{
		Name:      "sync",
		ArgsUsage: "[NAME…]",
		Summary:   "queue orders for machines that are missing a release",
		Help: `fleet queues an order for each machine that is missing the latest good version that selects it,
using that version's pacing and window. This includes machines whose orders expired. If no
version selects a machine any more, its waiting orders and the release's health check are
removed. fleet does not wait for the machines. It also removes unneeded versions from the depot.

--each adds per-machine files for more machines to one release, without changing existing ones.

--again reinstalls a machine's version, without affecting other machines. With --each, the
machine first gets its new per-machine file, which all versions use from then on. The result
does not change whether the version is good.

--accept-gap forgets the versions, promotions and per-machine files that the depot has lost. A
machine that has a lost version keeps it. Other machines get what remains in the depot; use
--dry-run to preview that.

The command is safe to repeat and prints nothing if there is nothing to do, so it works well
under cron. It signs orders, so the cron job needs the key of a member with full access.

The exit code is 3 if a release is held or undecided, or if an order cannot be queued for a
machine.`,
		MaxArgs: -1,
		Flags: command.JSONFlags(false).With(
			command.Bool(&opts.dryRun, "dry-run", "only show what would change on each machine"),
			command.Bool(&opts.RetryFailed, "failed", "also retry failed orders"),
			command.Bool(&opts.AcceptGap, "accept-gap", "continue without the versions that the depot has lost"),
			command.Strings(&opts.reinstallOn, "again", "reinstall the version on these `MACHINES`: names, or a selector such as site=moor"),
			command.String(&opts.perMachineDir, "each", "", "first add the per-machine files in `DIR` that the release does not have").TrackSet(&opts.perMachineDirSet),
			windowFlag(&opts.ReinstallTiming),
			releasecmd.YesFlag(&opts.yes),
			batchcmd.WithEachFlag(&opts.SendEachToUnjoined),
			keyring.SignKeyFlag(&opts.signKeyFile),
		),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error {
			opts.EachDir = batch.EachDir(opts.perMachineDir)
			err := opts.parseReinstallSelection(c.Args)
			if err != nil {
				return err
			}
			if opts.perMachineDirSet && (opts.perMachineDir == "" || len(c.Args) != 1) {
				return fault.Usagef("--each needs a directory, and the name of one release")
			}
			if opts.AcceptGap && len(c.Args) != 1 {
				return fault.Usagef("--accept-gap needs the name of one release")
			}

			if opts.ReinstallTiming.DailyWindowSet && opts.ReinstallSelection == nil {
				return fault.Usagef("--window needs --again")
			}
			if err := checkWindow(opts.ReinstallTiming); err != nil {
				return err
			}

			return releasecmd.WithTeamChangeRetry(c, via, opts.signKeyFile, func(client *batchcmd.Client) error { return runSync(ctx, c.Call, client, opts) })
		}),
	}
}

// parseReinstallSelection parses --again into opts.Reinstall. "releases" holds the command's arguments.
func (opts *syncOptions) parseReinstallSelection(releases []string) error {
	switch {
	case len(opts.reinstallOn) == 0:
		return nil
	case slices.Contains(opts.reinstallOn, "-l") || slices.Contains(opts.reinstallOn, "--selector"):
		return fault.Usagef("--again takes a selector without -l").WithSteps(remedy.Fix("omit -l, as in --again site=moor"))
	case len(releases) == 0:
		return fault.Usagef("--again needs the name of one release")
	case len(releases) > 1:
		return fault.Usagef("--again works on one release, but the command has %d arguments", len(releases)).
			WithSteps(remedy.Fix("for several machines, repeat --again"))
	}

	scope, err := team.ParseScope("--again", opts.reinstallOn)
	if err != nil {
		return err
	}

	opts.ReinstallSelection = &history.Selection{Names: scope.Names, LabelSelector: scope.Selector}
	return nil
}

func runSync(ctx context.Context, c *command.Call, client *batchcmd.Client, opts *syncOptions) error {
	client.DryRun = opts.dryRun
	client.SkipsReleaseCache = opts.AcceptGap
	snapshot, err := release.Open(ctx, client.Batches, c.Args...)
	if err != nil {
		return err
	}

	var plans []syncPlan
	opts.OnPreview = func(plan *planner.Preview) {
		releasecmd.ShowSyncPlan(c, plan, opts.dryRun)
		plans = append(plans, syncPlan{plan.Version.Name, plan.GroupOutcomesByEffect()})
	}

	opts.Confirm = func(doubts []string) error { return releasecmd.WarnAndConfirm(ctx, c, doubts, opts.yes || opts.dryRun) }
	opts.ConfirmDowngrade = func(warning string) error {
		c.Notef("fleet: warning: %s", warning)
		return releasecmd.ConfirmDowngrade(ctx, c, opts.yes || opts.dryRun)
	}
	steps, err := snapshot.Sync(ctx, opts.SyncOptions)
	if err != nil && len(steps) == 0 {
		return err
	}

	if !c.WantsJSON() {
		releasecmd.PrintSyncResults(c, steps, releasecmd.SyncPrintOptions{DryRun: opts.dryRun,
			ListWithheldMachines: opts.dryRun || opts.perMachineDirSet || opts.ReinstallSelection != nil || c.Interactive()})
	} else if err := c.PrintJSON(syncDoc{schemaSync, opts.dryRun, steps, plans}); err != nil {
		return err
	}

	switch {
	case err != nil:
		return err
	case slices.ContainsFunc(steps, release.SyncResult.HasFailed):
		return fault.New(fault.Partial, "partial", "could not queue orders for some machines")
	case len(steps) == 0 && c.Interactive() && !c.WantsJSON():
		c.Notef("no machines need an order")
	}

	return nil
}
