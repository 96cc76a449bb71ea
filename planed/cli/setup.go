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
	restore setup.RestoreOptions
	unpack  string

	webhookFile, passwordFile string
}

func setupCommand() *command.Command {
	var opts setupOptions
	return &command.Command{
		Name:    "setup",
		Summary: "create and start the plane and the depot on this host",
		Help: `Run this as root on a host with systemd. It starts the services planed and depotd, each with its
own account, and writes one invitation for fleet login --invite-file. If no package has installed
the services, setup copies both programs to /usr/local/bin, and writes their units.

The depot gets port 8444 of the plane's host. Where machines can reach only port 443, give the depot
a second name of this host in --depot-url. setup then configures nginx, with its module stream, to
pass TLS through to both by name.

You can repeat the command. It keeps all data, and restarts a service only to change its settings,
or to replace a program that it has copied.
Until somebody has logged in, it takes a corrected --url, and replaces an invitation that has expired
or is gone. A new invitation ends no key; after a theft, first run planed recover-owner --lock-others.

With --webhook-file or --mail-to, the plane reports all that needs attention. setup sends a test
message, and saves the settings only if that works. A later run without these flags keeps them.

setup turns on the audit file and a nightly backup, and writes the recovery key that opens the
backups. --restore verifies such a backup, and brings the server back with the same URLs and pins.
It then serves only machines, until an administrator has run fleet login --invite-file with the
new invitation. Without a team, add --replay-audit or --accept-lost-deletions.`,
		Flags: append(command.JSONFlags(false),
			command.String(&opts.URL, "url", "", "`URL` at which machines and people reach the plane: https://HOST[:PORT]"),
			command.String(&opts.DepotURL, "depot-url", "", "`URL` at which they reach the depot (default: the one that it has, or https://HOST:8444)"),
			command.String(&opts.Owner, "owner", "", "`NAME` of the first owner (default: the account that has run sudo, or admin)"),
			command.String(&opts.InviteFile, "invite-out", "fleet.invite", "write the invitation to `FILE`"),
			command.Bool(&opts.NewInvitation, "new-invitation", "write a new invitation, also if somebody has logged in"),
			command.String(&opts.RecoveryKey, "recovery-key", "", "`FILE` of the recovery key (default: fleet-recovery.key, beside the invitation)"),
			command.Bool(&opts.NewRecoveryKey, "new-recovery-key", "write a new recovery key for all later backups"),
		).With(opts.notifyFlags().For("notifications")...).With(command.Flags{
			command.String(&opts.restore.File, "restore", "", "bring the server back from the backup in `FILE`"),
		}.With(opts.restoreFlags()...).For("a restore")...),
		Run: func(ctx context.Context, c *command.Call) error { return runSetup(ctx, c, opts) },
	}
}

func runSetup(ctx context.Context, c *command.Call, opts setupOptions) (err error) {
	if err := opts.checkRestore(c); err != nil {
		return err
	}
	if err := opts.readNotifySecrets(c); err != nil {
		return err
	}
	if err := wire.CheckName(opts.Owner); err != nil && opts.Owner != "" {
		return fault.Usagef("--owner: %s", err)
	}
	opts.DefaultOwner = c.Getenv("SUDO_USER")
	if opts.DefaultOwner == "root" || wire.CheckName(opts.DefaultOwner) != nil {
		opts.DefaultOwner = "admin"
	}
	opts.InviteUID, _ = strconv.Atoi(c.Getenv("SUDO_UID")) // without sudo, root keeps the file
	if opts.InviteFile, err = filepath.Abs(opts.InviteFile); err != nil {
		return err
	}
	if opts.RecoveryKey, err = filepath.Abs(cmp.Or(opts.RecoveryKey, filepath.Join(filepath.Dir(opts.InviteFile), "fleet-recovery.key"))); err != nil {
		return err
	}
	opts.Say = func(subject, format string, args ...any) {
		if !c.WantsJSON() {
			c.Stdout.Printf("%-11s %s\n", subject, fmt.Sprintf(format, args...))
		}
	}
	if opts.restore.File != "" {
		return runSetupRestore(ctx, c, opts)
	}
	result, err := setup.Run(ctx, opts.Options)
	if err != nil {
		return err
	}
	noteDoubts(c, result.Doubts)
	if !c.WantsJSON() {
		noteNextSteps(c, result, opts.InviteFile)
		return nil
	}
	return printPlane(c, result, opts.InviteFile)
}

func printPlane(c *command.Call, result *setup.Result, inviteFile string) error {
	doc := wire.Plane{Schema: wire.SchemaPlane, URL: result.Plane.URL, CAPin: result.Plane.CAPin}
	if result.Invited {
		doc.InviteFile = inviteFile
	}
	return c.Print(doc)
}

func noteDoubts(c *command.Call, doubts []error) {
	for _, doubt := range doubts {
		c.Notef("planed: warning: %s", doubt)
	}
	if len(doubts) > 0 {
		c.Notef("planed: check the name's DNS record and the firewall; if the URL is wrong, run planed setup again with the right one")
	}
}

func noteNextSteps(c *command.Call, result *setup.Result, inviteFile string) {
	c.Notef("\nLet the firewall pass TCP to port %s.", strings.Join(result.Ports, " and port "))
	if result.RootKey != "" {
		c.Notef("Move %s off this host, into a password manager or onto an offline disk. Only planed ca needs it.", result.RootKey)
	}
	if result.RecoveryKey != "" {
		c.Notef("Move %s off this host, into a password manager. No backup opens without it.", result.RecoveryKey)
	}
	c.Notef("Let another computer fetch the backup every day: scp %s new.backup && mv new.backup latest.backup", result.LatestBackup)
	if result.Invited {
		c.Notef("Copy the invitation to your computer, and run there: fleet login --invite-file %s", command.Quote(filepath.Base(inviteFile)))
	}
}
