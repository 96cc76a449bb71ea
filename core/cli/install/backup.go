package install

import (
	"context"

	"fleet.example/fleet/core/cli/support/autobackup"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/inheritedfd"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
)

func backupCommand() *command.Command {
	var inBackground bool
	return &command.Command{
		Name:    "backup",
		Summary: "copy the server's latest backup to this workstation now",
		Help: `Any owner's workstation can keep the server's nightly backup, which is encrypted. If it has the
server's keys in ~/fleet-keys, fleet puts latest.backup beside them without being asked. Otherwise
this command starts the copies, in a directory in ~/fleet-backups; delete that to stop them. fleet
updates the copy in the background when you use other commands, and also keeps one that is at
least a week old.

Run this command from cron if you use fleet rarely. It renews an expired login with your SSH key,
resumes an interrupted download, and prints the copy's path. You must be an owner of the plane.

If you keep your own copies, set no_backup_copy = true in ~/.config/fleet/config.toml. That turns
the automatic copy off, and stops the warning that all owners get after a week without a download.

To make a new backup first, run sudo planed backup --server on the server. For the team's key,
see fleet help team backup.`,
		Flags:      command.JSONFlags(false).With(command.Bool(&inBackground, autobackup.BackgroundFlag, "").Hidden()),
		SkipsSetup: true,
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error {
			if inBackground {
				return runBackupInBackground(ctx, c)
			}
			return runBackup(ctx, c)
		}),
	}
}

func runBackup(ctx context.Context, c *factory.Call) error {
	plane, client, err := connectRenewingLogin(c.Factory)
	if err != nil {
		return err
	}

	latest, err := autobackup.CopyNow(ctx, c, plane, client)
	if err != nil {
		return err
	}

	doc := wire.BackupCopy{Schema: wire.SchemaBackupCopy, Path: latest.Path, Bytes: latest.Bytes, TakenAt: wire.Time{Time: latest.TakenAt}}
	return c.PrintResult(doc, nil, func() error {
		_, err := c.Stdout.Printf("%s: backup from %s (%s)\n", doc.Path, doc.TakenAt.DisplayLocal(), phrase.BinarySize(doc.Bytes))
		return err
	})
}

// connectRenewingLogin does not ask, because a login expires between two runs of a cron job.
func connectRenewingLogin(f *factory.Factory) (*localstate.Plane, *planeclient.Client, error) {
	if p, err := f.Plane(); err == nil && p.Login().SessionSeemsExpired() && f.CanRenewLogin() {
		if err := f.RenewLogin(); err != nil {
			return nil, nil, err
		}
	}
	return f.ConnectPlaneWithoutPrompt()
}

// runBackupInBackground uses only the stored session, so that it never asks for a key, or undoes a logout.
func runBackupInBackground(ctx context.Context, c *factory.Call) error {
	inheritedfd.Close() // this process outlives the job that started it
	plane, err := c.Factory.Dirs.OpenPlane(c.Factory.PlaneSelection().URL)
	if err != nil {
		return err
	}
	token, err := plane.Login().SessionToken()
	if err != nil {
		return err
	}
	client, err := c.Factory.AnonymousClient(plane.URL(), plane.RootsPEM())
	if err != nil {
		return err
	}

	return autobackup.CopyInBackground(ctx, c, plane, client.WithToken(token))
}
