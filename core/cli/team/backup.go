package team

import (
	"context"

	"fleet.example/fleet/core/cli/support/factory"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/workstation/team"
)

type backupOptions struct {
	off bool
}

func backupCommand() *command.Command {
	opts := new(backupOptions)
	return command.WithDone(&command.Command{
		Name:    "backup",
		Summary: "let the depot keep the team's key for your SSH key, or decline that",
		Help: `While you are the only administrator, the built-in depot keeps the team's key, sealed for your SSH
key. fleet team recover then needs only your private key file and the depot's pin. That file opens
the team's output, releases and secrets, so give it a passphrase. The server cannot read them.

Every command keeps this backup current, and removes it once a second administrator has logged in.
This command stores it again, also after --off, and prints the command that recovers the team.

It needs an Ed25519 or RSA key of which you have the file. With any other key, add a second
administrator.`,
		Flags: command.Flags{command.Bool(&opts.off, "off", "remove the backup, and store no further one")},
		Light: true, // a fetch before --off would store a backup
		Run:   factory.Run(opts.run),
	})
}

func (opts *backupOptions) run(ctx context.Context, c *factory.Call) error {
	p, err := teamautosave.Plane(c)
	if err != nil {
		return err
	}
	session := factory.TeamSession(c, p, "")
	if !opts.off {
		if err := p.Team().Mode().RequireUpgraded("a key backup"); err != nil {
			return err
		}
		return team.BackUpKey(ctx, session)
	}
	if err := team.DeclineKeyBackup(ctx, session); err != nil {
		return err
	}
	c.Notef("The depot keeps no key backup for you. Earlier backups of the server can still contain one.")
	if team.IsSoleAdmin(p.Team(), p.Login().Key()) {
		c.Notef("%s", team.SecondAdmin().Sentence())
	}
	return nil
}
