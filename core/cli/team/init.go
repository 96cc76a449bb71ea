package team

import (
	"context"

	"fleet.example/fleet/core/cli/support/cmdflags"
	"fleet.example/fleet/core/cli/support/factory"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

type initOptions struct {
	dir         string
	signKey     string
	git         bool
	noKeyBackup bool
}

func initCommand() *command.Command {
	opts := new(initOptions)
	return &command.Command{
		Name:       "init",
		Standalone: true,
		Args:       "DIR",
		Summary:    "start a team, with you as its administrator",
		Help: `fleet writes your plane, your depot and the machines that this computer knows into DIR, and uses
DIR from then on. A built-in depot brings the directory to your colleagues. With a bucket or without
a depot, you share it through git. Add your colleagues with fleet team add.`,
		Min:        1,
		Max:        1,
		Positional: []*string{&opts.dir},
		Flags: command.JSONFlags(false).With(
			gitFlag(&opts.git),
			command.Bool(&opts.noKeyBackup, "no-key-backup", "decline the backup of fleet team backup from the start"),
			keyring.Flag(&opts.signKey),
		),
		Run: factory.Run(opts.run),
	}
}

func (opts *initOptions) run(ctx context.Context, c *factory.Call) error {
	dir, err := cmdflags.TeamDir(c.Call, opts.dir)
	if err != nil {
		return err
	}
	f := c.Factory
	p, err := f.Selection().Open(ctx, f.Dirs)
	if err != nil {
		return err
	}
	session := factory.TeamSession(c, p, opts.signKey)
	session.PrefersGit = opts.git
	session.NoKeyBackup = opts.noKeyBackup
	if err := team.Start(ctx, session, dir); err != nil {
		return err
	}
	if p.Team().Mode().InDepot() {
		c.Notef("Changes to the team take effect at once, without git: the depot shares them.")
		if teamdir.IsInCheckout(dir) {
			c.Notef("This directory is in a git checkout, but no change waits for a commit or a review. That needs a team that starts with --git.")
		}
	}
	if err := teamautosave.OfferAllLabels(ctx, c, session, true); err != nil {
		return err
	}
	return printTeam(c, p, commitFirst(p.Team())+"To add a colleague, run: fleet team add NAME --key FILE --invite NAME.invite\n"+
		team.SoleAdminAdvice(p.Team(), p.Login().Key()))
}

func gitFlag(into *bool) command.Flag {
	return command.Bool(into, "git", "share the directory through git, although the team has a built-in depot")
}

// commitFirst returns the sentence that begins the advice after a change, or "".
func commitFirst(v *teamdir.View) string { return team.WithGit(v, "Commit the directory. ") }
