// Package release implements the fleet release commands. It parses flags and prints results, and leaves the decisions
// to package workstation/release.
package release

import (
	"context"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/releasecmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release"
)

// Command returns fleet release.
func Command(via reach.Reach) *command.Command {
	return &command.Command{
		Name:    "release",
		Summary: "keep machines at the current version of your software",
		Help: `A release is a run that the team records, so that machines can catch up later. fleet run
--release NAME=VERSION publishes a version: it stores the scripts, files, variables and options
in the depot, encrypted for the team, and queues the orders. Releases require a depot and a
team, even if you are its only member.

Each machine should have the latest good version that selects it. Publishing a version to a few
pilot machines therefore does not affect the others until you promote it. Releases require an
upgraded team (fleet team upgrade).

A version becomes good once its canaries report signed successes, or once one machine does if
there are no canaries. It stops being good if signed failures stop its batch, or if a member
cancels the batch with fleet order cancel.

Orders expire after 30 days. fleet admit, approve, install and label queue any orders that a
machine is missing, and fleet release sync does so for all machines. The plane never starts
anything on its own.

The labels fleet.window and fleet.freeze control when a machine may change (fleet help label).

A machine refuses a version that was signed before its current one. It keeps its version's
--verify script as a health check.

A program named fleet-release on your PATH replaces this command.`,
		ExternalMayReplace: true,
		Sub: []*command.Command{lsCommand(via), syncCommand(via), promoteCommand(via),
			backCommand(via), getCommand(via), removeCommand(via), keepCommand(via)},
	}
}

// windowFlag returns the --window flag for a command whose orders otherwise use the window of their version or machine.
func windowFlag(w *orderspec.TimingFlags) command.Flag {
	return command.String(&w.DailyWindow, "window", "",
		"start these orders within `HH:MM-HH:MM`, or at \"any\" time (default: the version's or the machine's window)").TrackSet(&w.DailyWindowSet)
}

func checkWindow(w orderspec.TimingFlags) error { return w.ParseDailyWindowInto(new(orderspec.Work)) }

// loadedReleases has the releases that a command works on.
type loadedReleases struct {
	client   *batchcmd.Client
	snapshot *release.Snapshot
}

// withReleases reads the releases with these names, or all, and calls use().
func withReleases(ctx context.Context, c *factory.Call, via reach.Reach, signKey string, names []string, use func(loadedReleases) error) error {
	return releasecmd.WithTeamChangeRetry(c, via, signKey, func(client *batchcmd.Client) error {
		snapshot, err := release.Open(ctx, client.Batches, names...)
		if err != nil {
			return err
		}
		return use(loadedReleases{client, snapshot})
	})
}
