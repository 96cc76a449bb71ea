package team

import (
	"context"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/workstation/team"
)

func upgradeCommand(b installenv.Build) *command.Command {
	opts := new(syncOptions)
	var git bool
	return &command.Command{
		Name:    "upgrade",
		Summary: "move an older team's directory to the depot (administrators only)",
		Help: `fleet shows the members and entries that it will migrate and, on a terminal, asks for
confirmation. It then rewrites the directory, and uploads it if the team has a built-in depot.
Teams that keep using git also need the upgrade, for releases and for limits such as --on.

Pull first, and push immediately afterwards. From then on, colleagues and CI jobs need this
version of fleet. Machines do not need an update.

fleet then runs fleet team sync on all machines and exits with its exit code.`,
		Flags: command.JSONFlags(true).With(
			command.Bool(&opts.Yes, "yes", "do not prompt for confirmation"),
			gitFlag(&git),
			keyring.SignKeyFlag(&opts.OrderOptions.SignKeyFile),
		),
		Run: factory.AdaptRun(installenv.WithEnv(b, func(ctx context.Context, e *installenv.Env, c *factory.Call) error {
			return runUpgrade(ctx, e, c, opts, git)
		})),
	}
}

func runUpgrade(ctx context.Context, e *installenv.Env, c *factory.Call, opts *syncOptions, git bool) error {
	p, err := teamautosave.RequireTeamPlane(c)
	if err != nil {
		return err
	}

	agree := func() error {
		return c.ConfirmIfInteractive(ctx, opts.Yes, "Migrate these, and require every colleague to update fleet (yes/no)? ")
	}
	session := factory.TeamDeps(c, p, opts.OrderOptions.SignKeyFile)
	session.PrefersGit = git
	if err := team.Upgrade(ctx, session, agree); err != nil {
		return err
	}

	if err := teamautosave.OfferToSignAllLabels(ctx, c, session, !opts.Yes); err != nil {
		return err
	}

	syncErr := opts.RunOnAll(ctx, e, p)
	switch {
	case c.WantsJSON():
	case p.Team().Mode().InDepot():
		c.Notef("Commit and push the directory one last time. After one more pull, your colleagues no longer need git.")
		c.Notef("Give each CI job this version of fleet, and an invitation from: fleet team add NAME --invite FILE")
	default:
		c.Notef("Commit the directory. Give each CI job this version of fleet, and FLEET_TEAM_PIN=%s", p.Team().Chain.CurrentListPin)
	}

	return syncErr
}
