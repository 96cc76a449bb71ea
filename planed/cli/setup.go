package cli

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/setup"
)

type setupOptions struct {
	setup.Options
	restore   setup.RestoreOptions
	unpackDir string

	// These flags are lists only so that a repetition can be refused.
	selectors, webhookFiles, mailAddresses []string
	smtpPasswordFile                       string
}

func setupCommand() *command.Command {
	var opts setupOptions
	return &command.Command{
		Name:    "setup",
		Summary: "create and start the plane and the depot on this host",
		Help: `Run this as root on a host with systemd. It starts the planed and depotd services, each under its
own account, and writes one invitation for fleet login --invite-file. If the services were not
installed from a package, setup copies both programs to /usr/local/bin and writes their units.

The depot listens on port 8444 of the plane's host. If the plane uses port 443, clients that cannot
reach 8444 use 443 for the depot too. If --depot-url has a second host name and the plane's port,
setup configures nginx's stream module to route by name. A moved depot keeps its former port open.

On a replica that joined an existing plane, setup starts only planed, unless you pass --depot-url.

It is safe to run the command again. It keeps all data, and restarts a service only to change its
settings or to replace a program that setup copied. If that fails or is interrupted, setup restores
a running server's previous programs and settings.
Until the first login, it accepts a corrected --url and replaces an expired or missing invitation.
A new invitation does not revoke any key; if a key was stolen, first run
planed recover-owner --lock-others.

With --webhook-file or --mail-to, the plane reports anything that needs attention. setup sends a
test message and saves the settings only if that succeeds. Later runs without these flags keep them.
With --for, the same flags configure one of up to 250 additional destinations. Each learns nothing
about other machines. Without --smtp, it gets a copy of the main destination's mail settings.

setup enables the audit file and a nightly backup, and writes the recovery key that decrypts the
backups. --restore verifies such a backup and restores the server with the same URLs and pins.
The server then serves only machines until an administrator runs fleet login --invite-file with the
new invitation. If you have no team, add --replay-audit or --accept-lost-deletions.`,
		Flags: append(command.JSONFlags(false),
			command.String(&opts.URL, "url", "", "`URL` at which machines and users reach the plane: https://HOST[:PORT]"),
			command.String(&opts.DepotURL, "depot-url", "", "`URL` at which they reach the depot (default: its current URL, or https://HOST:8444)"),
			command.String(&opts.OwnerToInvite, "owner", "", "`NAME` of the first owner (default: the account that ran sudo, or admin)"),
			command.String(&opts.InviteFile, "invite-out", "fleet.invite", "write the invitation to `FILE`"),
			command.Bool(&opts.NewInvitation, "new-invitation", "write a new invitation even if a user has already logged in"),
			command.String(&opts.RecoveryKeyPath, "recovery-key", "", "recovery key `FILE` (default: fleet-recovery.key, next to the invitation)"),
			command.Bool(&opts.NewRecoveryKey, "new-recovery-key", "write a new recovery key for all future backups"),
		).With(opts.notifyFlags().InHelpSection("notifications")...).With(command.Flags{
			command.String(&opts.restore.BackupFile, "restore", "", "restore the server from the backup in `FILE`"),
		}.With(opts.restoreFlags()...).InHelpSection("a restore")...),
		Run: func(ctx context.Context, c *command.Call) error { return runSetup(ctx, c, opts) },
	}
}

func runSetup(ctx context.Context, c *command.Call, opts setupOptions) (err error) {
	if err := opts.checkRestoreFlags(c); err != nil {
		return err
	}
	if err := opts.readNotifyFlags(c); err != nil {
		return err
	}
	if err := wire.CheckName(opts.OwnerToInvite); err != nil && opts.OwnerToInvite != "" {
		return fault.Usagef("--owner: %s", err)
	}

	opts.DefaultOwner = c.Getenv("SUDO_USER")
	if opts.DefaultOwner == "root" || wire.CheckName(opts.DefaultOwner) != nil {
		opts.DefaultOwner = "admin"
	}

	opts.InviteFileOwnerUID, _ = strconv.Atoi(c.Getenv("SUDO_UID")) // without sudo, root keeps the file
	if opts.InviteFile, err = filepath.Abs(opts.InviteFile); err != nil {
		return err
	}

	if opts.RecoveryKeyPath, err = filepath.Abs(cmp.Or(opts.RecoveryKeyPath, filepath.Join(filepath.Dir(opts.InviteFile), "fleet-recovery.key"))); err != nil {
		return err
	}

	opts.ReportStep = func(subject, format string, args ...any) {
		if !c.WantsJSON() {
			c.Stdout.Printf("%-11s %s\n", subject, fmt.Sprintf(format, args...))
		}
	}

	if opts.restore.BackupFile != "" {
		return runSetupRestore(ctx, c, opts)
	}

	var result *setup.Result
	err = runWithGracefulStop(ctx, c, "to finish the setup, run the same command again", func(ctx context.Context) (err error) {
		result, err = setup.Run(ctx, opts.Options)
		return err
	})
	if err != nil {
		return err
	}

	warnUnreachableURLs(c, result.UnreachableURLErrors)
	if !c.WantsJSON() {
		printNextSteps(c, result, opts.InviteFile)
		return nil
	}

	return printSetupResultJSON(c, result, opts.InviteFile)
}

func printSetupResultJSON(c *command.Call, result *setup.Result, inviteFile string) error {
	doc := wire.PlaneInitResult{Schema: wire.SchemaPlane, URL: result.Plane.URL, CAPin: result.Plane.CAPin}
	if result.WroteInvitation {
		doc.InviteFile = inviteFile
	}
	return c.PrintJSON(doc)
}

func warnUnreachableURLs(c *command.Call, doubts []error) {
	for _, doubt := range doubts {
		c.Notef("planed: warning: %s", doubt)
	}
	if len(doubts) > 0 {
		c.Notef("planed: check the name's DNS record and the firewall; if the URL is wrong, run planed setup again with the right one")
	}
}

func printNextSteps(c *command.Call, result *setup.Result, inviteFile string) {
	c.Notef("\nAllow TCP traffic to port %s through the firewall.", strings.Join(result.PublicPorts, " and port "))
	if result.RootKeyPath != "" {
		c.Notef("Move %s off this host, into a password manager or onto an offline disk. Only planed ca needs it.", result.RootKeyPath)
	}
	if result.RecoveryKeyPath != "" {
		c.Notef("Move %s off this host, into a password manager. Backups cannot be decrypted without it.", result.RecoveryKeyPath)
	}
	if result.LatestBackupSCPPath != "" {
		source := result.LatestBackupSCPPath
		if account := c.Getenv("SUDO_USER"); account != "" {
			source = account + "@" + source
		}
		c.Notef("Copy the backup to another computer every day: scp %s new.backup && mv new.backup latest.backup", command.Quote(source))
	}
	if result.WroteInvitation {
		c.Notef("Copy the invitation to your workstation, then run: fleet login --invite-file %s", command.Quote(filepath.Base(inviteFile)))
	}
}
