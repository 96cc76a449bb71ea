package team

import (
	"context"

	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/invocation/factory"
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
		SkipsSetup: true,
		ArgsUsage:  "DIR",
		Summary:    "create a team, with you as its administrator",
		Help: `fleet writes your plane, your depot and the machines that this workstation knows to DIR, and
uses DIR from then on. The built-in depot shares the directory with your colleagues. If you use
a bucket or have no depot, share it through git. Add colleagues with fleet team add.`,
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.dir},
		Flags: command.JSONFlags(false).With(
			gitFlag(&opts.git),
			command.Bool(&opts.noKeyBackup, "no-key-backup", "do not back up the team's key (see fleet team backup)"),
			keyring.SignKeyFlag(&opts.signKey),
		),
		Run: factory.AdaptRun(opts.run),
	}
}

func (opts *initOptions) run(ctx context.Context, c *factory.Call) error {
	dir, err := cmdflags.AbsTeamDir(c.Call, opts.dir)
	if err != nil {
		return err
	}

	f := c.Factory
	p, err := f.PlaneSelection().Open(ctx, f.Dirs)
	if err != nil {
		return err
	}

	session := factory.TeamDeps(c, p, opts.signKey)
	session.PrefersGit = opts.git
	session.NoKeyBackup = opts.noKeyBackup
	if err := team.Init(ctx, session, dir); err != nil {
		return err
	}

	if p.Team().Mode().InDepot() {
		c.Notef("Changes to the team take effect immediately: the depot shares them, so you do not need git.")
		if teamdir.IsInGitCheckout(dir) {
			c.Notef("This directory is in a git checkout, but changes take effect without a commit or review. To require those, create the team with --git.")
		}
	}

	if err := teamautosave.OfferToSignAllLabels(ctx, c, session, true); err != nil {
		return err
	}

	return uploadAndPrintSummary(c, p, commitReminder(p.Team())+"To add a colleague, run: fleet team add NAME --key FILE --invite NAME.invite\n"+
		team.SecondAdminAdvice(p.Team(), p.Login().KeyFingerprint()))
}

func gitFlag(into *bool) command.Flag {
	return command.Bool(into, "git", "share the directory through git, even if the team has a built-in depot")
}

// commitReminder returns "Commit the directory. " if the team uses git, and otherwise "".
func commitReminder(v *teamdir.View) string { return team.TextIfGit(v, "Commit the directory. ") }
