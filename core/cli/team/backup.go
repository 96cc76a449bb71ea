package team

import (
	"context"

	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/workstation/team"
)

type keyBackupOptions struct {
	off bool
}

func keyBackupCommand() *command.Command {
	opts := new(keyBackupOptions)
	return command.WithJSONDone(&command.Command{
		Name:    "backup",
		Summary: "back up the team's key in the depot, or turn that backup off",
		Help: `While you are the only administrator, the built-in depot keeps a copy of the team's key,
encrypted for your SSH key. fleet team recover then needs only your private key file and the
depot's pin. That key file can decrypt the team's output, releases and secrets, so protect it
with a passphrase. The server cannot read them.

Every command keeps this backup up to date, and removes it once a second administrator has
logged in. This command stores the backup again, even after --off, and prints the command to
recover the team.

The backup requires an Ed25519 or RSA key whose private key file you have. With any other key,
add a second administrator instead.`,
		Flags:          command.Flags{command.Bool(&opts.off, "off", "remove the backup, and do not create new ones")},
		SkipsSlowSetup: true, // a fetch before --off would store a backup
		Run:            factory.AdaptRun(opts.run),
	})
}

func (opts *keyBackupOptions) run(ctx context.Context, c *factory.Call) error {
	p, err := teamautosave.RequireTeamPlane(c)
	if err != nil {
		return err
	}

	session := factory.TeamDeps(c, p, "")
	if !opts.off {
		if err := p.Team().Mode().RequireUpgraded("a key backup"); err != nil {
			return err
		}
		return team.BackUpTeamKeys(ctx, session)
	}

	if err := team.DeclineKeyBackup(ctx, session); err != nil {
		return err
	}

	c.Notef("The depot no longer keeps a key backup for you. Earlier server backups may still contain one.")
	if team.IsSoleAdmin(p.Team(), p.Login().KeyFingerprint()) {
		c.Notef("%s", team.SecondAdminStep().Sentence())
	}

	return nil
}
