package team

import (
	"context"

	"fleet.example/fleet/core/cli/support/factory"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/workstation/team"
)

func mergeCommand(b installenv.Build) *command.Command {
	opts := new(syncOptions)
	return &command.Command{
		Name:    "merge",
		Summary: "join the sides of a fork of the list, as an administrator of both",
		Help: `The lists fork if two administrators change the same one. fleet shows the list that joins the
sides, and asks on a terminal. The narrower change wins, and a key with no command left is removed.
If one side has removed the administrator who signed the other, the other side adds nothing.
If your own side has done so, her lists remove nothing either. If the two have removed each other,
a script needs --yes.

fleet first fetches the lists that the directory lacks, from the built-in depot and from machines
that SSH reaches.

After a merge, fleet runs fleet team sync on all machines, and has its exit code.`,
		Flags: command.JSONFlags(true).With(
			command.Bool(&opts.Yes, "yes", "do not ask before the change"),
			keyring.Flag(&opts.OrOrder.SignKey),
		),
		Run: factory.Run(installenv.With(b, func(ctx context.Context, e *installenv.Env, c *factory.Call) error { return runMerge(ctx, e, c, opts) })),
	}
}

func runMerge(ctx context.Context, e *installenv.Env, c *factory.Call, opts *syncOptions) error {
	p, err := teamautosave.Plane(c)
	if err != nil {
		return err
	}
	if err := fetchLists(ctx, e, p, opts.OrOrder.SignKey); err != nil {
		return err
	}
	agree := func(mutual bool) error {
		if mutual && !opts.Yes && (!c.Interactive() || c.WantsJSON()) {
			return fault.New(fault.Refused, "not_confirmed", "two administrators have removed each other, so the merge needs your consent").
				WithSteps(
					remedy.Fix(team.MutualRemovalAdvice),
					remedy.Fix("to keep this computer's side, run", "team", "merge", "--yes"),
				)
		}
		return c.Agree(ctx, opts.Yes, "Join the sides into this list (yes/no)? ")
	}
	merged, err := team.Merge(ctx, factory.TeamSession(c, p, opts.OrOrder.SignKey), agree)
	if err != nil {
		return err
	}
	if !merged {
		return printTeam(c, p, "The lists have no fork.")
	}
	syncErr := opts.RunOnAll(ctx, e, p)
	if !c.WantsJSON() {
		c.Notef("List %d joins the sides.%s", p.Team().List.Number, team.WithGit(p.Team(), " Commit the directory."))
	}
	return syncErr
}
