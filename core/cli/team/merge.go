package team

import (
	"context"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/workstation/team"
)

func mergeCommand(b installenv.Build) *command.Command {
	opts := new(syncOptions)
	return &command.Command{
		Name:    "merge",
		Summary: "merge a forked member list (administrators of both sides only)",
		Help: `The member list forks when two administrators change the same version of it. fleet shows the
merged list and, on a terminal, asks for confirmation. The more restrictive change wins, and a
key with no allowed commands left is removed. If one side removed the administrator who signed
the other side, the other side's additions are ignored. If it was your side that removed them,
their removals are ignored too. If the two administrators removed each other, a script must pass
--yes.

fleet first fetches any lists that are missing from the directory, from the built-in depot and
from machines that it can reach over SSH.

After a merge, fleet runs fleet team sync on all machines and exits with its exit code.`,
		Flags: command.JSONFlags(true).With(
			command.Bool(&opts.Yes, "yes", "do not prompt for confirmation"),
			keyring.SignKeyFlag(&opts.OrderOptions.SignKeyFile),
		),
		Run: factory.AdaptRun(installenv.WithEnv(b, func(ctx context.Context, e *installenv.Env, c *factory.Call) error { return runMerge(ctx, e, c, opts) })),
	}
}

func runMerge(ctx context.Context, e *installenv.Env, c *factory.Call, opts *syncOptions) error {
	p, err := teamautosave.RequireTeamPlane(c)
	if err != nil {
		return err
	}

	if err := fetchMissingLists(ctx, e, p, opts.OrderOptions.SignKeyFile); err != nil {
		return err
	}

	agree := func(mutual bool) error {
		if mutual && !opts.Yes && !c.CanPrompt() {
			return fault.New(fault.Refused, "not_confirmed", "two administrators removed each other, so you must confirm the merge").
				WithSteps(
					remedy.Fix(team.MutualRemovalAdvice),
					remedy.Fix("to keep this workstation's side, run", "team", "merge", "--yes"),
				)
		}
		return c.ConfirmIfInteractive(ctx, opts.Yes, "Merge both sides into this member list (yes/no)? ")
	}

	merged, err := team.MergeForkedLists(ctx, factory.TeamDeps(c, p, opts.OrderOptions.SignKeyFile), agree)
	if err != nil {
		return err
	}
	if !merged {
		return uploadAndPrintSummary(c, p, "The member list has not forked.")
	}

	syncErr := opts.RunOnAll(ctx, e, p)
	if !c.WantsJSON() {
		c.Notef("Merged both sides into member list %d.%s", p.Team().MemberList.SequenceNumber, team.TextIfGit(p.Team(), " Commit the directory."))
	}

	return syncErr
}
