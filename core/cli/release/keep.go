package release

import (
	"context"
	"fmt"
	"slices"

	"fleet.example/fleet/core/cli/support/releasecmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/release"
)

func keepCommand(via reach.Reach) *command.Command {
	opts := new(removeOrKeepOptions)
	return &command.Command{
		Name:      "keep",
		ArgsUsage: "NAME",
		Summary:   "accept a release's held or undecided versions",
		Help: `When the team removes or restricts a key, the versions published with that key are held: members
sign no further orders for them, and machines stop their health checks. This command lets an
administrator review each held version and become its author. fleet then restores the health
checks and the waiting orders. No machine reinstalls the version.

A version is undecided if its batch has stopped and no signature shows why. Any member with full
access can use this command to sign that the version is still good.

If you do not trust the version, use fleet release back instead.`,
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.releaseName},
		Flags:      opts.flags(),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error {
			return withReleases(ctx, c, via, opts.signKeyFile, c.Args, func(o loadedReleases) error {
				return runKeepHeldVersions(ctx, c.Call, o.snapshot, opts)
			})
		}),
	}
}

func runKeepHeldVersions(ctx context.Context, c *command.Call, snapshot *release.Snapshot, opts *removeOrKeepOptions) error {
	r := snapshot.Release(opts.releaseName)
	if err := r.CheckExists(); err != nil {
		return err
	}

	reasons, err := snapshot.DescribeHeldOrUndecided(r)
	if err != nil {
		return err
	}

	result := r.Name + " is not held"
	if len(reasons) > 0 {
		for _, reason := range reasons {
			c.Notef("%s", printable.Verbatim(reason))
		}

		if err := c.ConfirmIfInteractive(ctx, opts.yes, fmt.Sprintf("Keep %s, and sign it with your key (yes/no)? ", r.Name)); err != nil {
			return err
		}

		steps, err := snapshot.AcceptHeldOrUndecided(ctx, r)
		releasecmd.PrintSyncResults(c, steps, releasecmd.SyncPrintOptions{ListWithheldMachines: true})
		if err != nil {
			return err
		}

		result = "kept " + r.Name
		if slices.ContainsFunc(steps, release.SyncResult.HasFailed) {
			result += ", but orders could not be queued for some machines; to try again: fleet release sync"
		}
	}

	if c.WantsJSON() {
		return c.PrintJSON(newAffectedVersionDoc(r.LatestMark()))
	}

	_, err = c.Stdout.Printf("%s\n", result)
	return err
}
