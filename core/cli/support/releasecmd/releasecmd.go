// Package releasecmd connects a command line to package release. It has the flags and the output that several commands share.
//
// The package must not decide anything about releases.
package releasecmd

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/batchcmd/follow"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/release"
	"fleet.example/fleet/core/workstation/release/planner"
)

// FollowOptions says how a command reports on a batch.
type FollowOptions struct {
	Quiet                     bool // see fanout.Reporter.SetQuiet
	PrefixOutput, GroupOutput bool // see follow.NewReport
	Detach                    bool
}

// FollowAndConclude reports on a batch as fleet run does. It then records what has become of the version, removes older ones, and
// says what the team should do next.
func FollowAndConclude(ctx context.Context, client *batchcmd.Client, snapshot *release.Snapshot, sent release.SentBatch, how FollowOptions) error {
	c := client.Call
	defer concludeRelease(ctx, c.Call, snapshot, sent)

	if len(sent.Targets) == 0 {
		if !c.WantsJSON() {
			c.Notef("fleet: no machine needs another order for %s", sent.Version)
			return nil
		}
		how.Detach = true
	}

	report := follow.NewReport(c, follow.MachinesOf(sent.Targets), how.PrefixOutput || len(sent.Targets) > 1, how.GroupOutput)
	if how.Quiet && !how.Detach {
		report.SetQuiet()
	} else {
		printOrderExpiry(c.Call, sent)
	}

	return client.Follow(ctx, report, sent.BatchName, sent.Targets, how.Detach)
}

// printOrderExpiry tells the user when the orders expire. That is usually weeks away, so in a terminal it is shown only with
// -v.
func printOrderExpiry(c *command.Call, sent release.SentBatch) {
	i := slices.IndexFunc(sent.Targets, func(m batch.Target) bool { return m.Err == nil })
	isDetail := command.IsTerminal(c.Stderr) && !cmdflags.GlobalsOf(c).Verbose
	if i >= 0 && !c.WantsJSON() && !isDetail {
		c.Notef("the orders expire at %s; after that, fleet release sync queues new ones", sent.Targets[i].Order.ExpiresAt.Local().Format(time.DateTime))
	}
}

func concludeRelease(ctx context.Context, c *command.Call, snapshot *release.Snapshot, sent release.SentBatch) {
	if ctx.Err() != nil {
		return
	}
	end, err := snapshot.ConcludeAndPrune(ctx, sent)
	PrintSyncResults(c, end.UnselectedRemovalResults, SyncPrintOptions{})
	if err != nil && ctx.Err() == nil {
		c.Notef("fleet: cannot update %s in the depot: %s; fleet release sync tries again", sent.Version.Name, err)
	}
	if end.OutcomeText != "" && !c.WantsJSON() {
		c.Notef("%s", end.OutcomeText)
	}
}

// ListIfAny is release.ListIfAny for a command that has no client for orders.
func ListIfAny(ctx context.Context, c *factory.Call, p *localstate.Plane) ([]planner.Summary, error) {
	if !p.Team().Mode().HasChain() {
		return nil, nil
	}
	client, err := batchcmd.Open(c, reach.OverLinks(), "")
	if err != nil {
		return nil, err
	}
	defer client.Close()
	return release.ListIfAny(ctx, client.Batches)
}

// AcceptLossAfterRestore lets the releases continue from what a restored depot has. A failure is only a warning: the restore must
// finish anyway, and a release with a gap safely stays stopped.
func AcceptLossAfterRestore(ctx context.Context, c *factory.Call, signKey string, backupAt time.Time) {
	err := WithTeamChangeRetry(c, reach.OverLinks(), signKey, func(client *batchcmd.Client) error {
		snapshot, err := release.OpenIfAny(ctx, client.Batches)
		if snapshot == nil {
			return err
		}
		return snapshot.AcceptLossSinceBackup(ctx, backupAt)
	})
	if err != nil {
		c.Notef("fleet: warning: cannot update the releases: %s; to see what to do next, run: fleet overview", err)
	}
}
