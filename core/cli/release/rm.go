package release

import (
	"context"
	"fmt"

	"fleet.example/fleet/core/cli/support/batchcmd/follow"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/release"
	"fleet.example/fleet/core/workstation/release/planner"
)

const schemaChange = "fleet.release/v1"

// affectedVersionDoc names the version that a command has worked on.
type affectedVersionDoc struct {
	Schema string `json:"schema"`
	wire.ReleaseMark
	DryRun bool             `json:"dry_run,omitempty"` // true if --dry-run prevented the change
	Plan   []planner.Change `json:"plan,omitempty"`    // only in a dry run
}

func newAffectedVersionDoc(mark wire.ReleaseMark) affectedVersionDoc {
	return affectedVersionDoc{Schema: schemaChange, ReleaseMark: mark}
}

// removeOrKeepOptions holds the flags of fleet release rm and keep.
type removeOrKeepOptions struct {
	releaseName, signKeyFile string
	yes                      bool
}

func (o *removeOrKeepOptions) flags() command.Flags {
	return command.JSONFlags(false).With(command.Bool(&o.yes, "yes", "do not prompt for confirmation"), keyring.SignKeyFlag(&o.signKeyFile))
}

func removeCommand(via reach.Reach) *command.Command {
	opts := new(removeOrKeepOptions)
	return &command.Command{
		Name:      "rm",
		ArgsUsage: "NAME",
		Summary:   "remove a release",
		Help: `fleet removes the release's versions, files and per-machine files from the depot. Each machine
gets an order to forget the version and its health check, which replaces the release's waiting
orders. Whatever the release installed stays on the machines. fleet does not wait for them.`,
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.releaseName},
		Flags:      opts.flags(),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error {
			return withReleases(ctx, c, via, opts.signKeyFile, c.Args, func(o loadedReleases) error { return runRemove(ctx, c.Call, o.snapshot, opts) })
		}),
	}
}

func runRemove(ctx context.Context, c *command.Call, snapshot *release.Snapshot, opts *removeOrKeepOptions) error {
	r := snapshot.Release(opts.releaseName)
	if err := planner.CheckSomethingToRemove(r); err != nil {
		return err
	}

	if err := c.ConfirmIfInteractive(ctx, opts.yes, fmt.Sprintf("Remove %s with all its versions, files and per-machine files (yes/no)? ", r.Name)); err != nil {
		return err
	}

	sent, err := snapshot.Remove(ctx, r)
	if err != nil && sent.BatchName != "" && c.WantsJSON() { // the removal is published
		_ = c.PrintJSON(newAffectedVersionDoc(sent.Version)) // err matters more
	}
	if err != nil {
		return err
	}

	notified, missed := 0, 0
	for _, m := range sent.Targets {
		if m.Err == nil {
			notified++
			continue
		}
		missed++
		follow.PrintFailure(c, m.DisplayName(), m.Err)
	}

	if c.WantsJSON() {
		err = c.PrintJSON(newAffectedVersionDoc(sent.Version))
	} else {
		_, err = c.Stdout.Printf("removed %s; %s an order to forget it\n", r.Name, phrase.CountWithNoun(notified, "machine has", "machines have"))
	}

	if missed > 0 {
		return fault.New(fault.Partial, "partial", "%s no order to forget %s", phrase.CountWithNoun(missed, "machine has", "machines have"), r.Name).
			WithSteps(remedy.Fix("to try again", "release", "sync"))
	}

	return err
}
