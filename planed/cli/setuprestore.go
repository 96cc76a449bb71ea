package cli

import (
	"context"
	"path/filepath"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/planed/restore"
	"fleet.example/fleet/planed/setup"
)

// restoreFlags returns the flags that need --restore.
func (opts *setupOptions) restoreFlags() command.Flags {
	return command.Flags{
		command.String(&opts.restore.CAPinOverride, "ca-pin", "", "verify the backup against `PIN` (default: the pin in the recovery key file)"),
		command.String(&opts.restore.AuditFile, "replay-audit", "", "without a team, replay the deletions, locks and cancellations in the audit `FILE`"),
		command.Bool(&opts.restore.SkipReplay, "accept-lost-deletions", "without a team, accept that everything deleted or locked since the backup works again"),
		databaseLostFlag(&opts.restore.AcceptLostDatabase),
		command.String(&opts.unpackDir, "unpack", "", "only verify the backup and extract its files into the new `DIR`"),
	}
}

func databaseLostFlag(into *bool) command.Flag {
	return command.Bool(into, "database-lost", "continue even if the plane's PostgreSQL database cannot be marked as retired")
}

func (opts *setupOptions) checkRestoreFlags(c *command.Call) error {
	from := opts.restore
	createsAccess := opts.NewRecoveryKey || opts.NewInvitation || opts.OwnerToInvite != ""
	choosesReplay := from.AuditFile != "" || from.SkipReplay
	switch given := c.FirstGivenFlag(opts.restoreFlags()); {
	case from.BackupFile == "" && given != "":
		return fault.Usagef("--%s requires --restore", strings.TrimLeft(given, "-"))
	case from.BackupFile != "" && createsAccess:
		return fault.Usagef("--restore cannot be used with --new-recovery-key, --new-invitation or --owner")
	case from.AuditFile != "" && from.SkipReplay, opts.unpackDir != "" && choosesReplay:
		return fault.Usagef("use only one of --replay-audit, --accept-lost-deletions and --unpack")
	}
	return nil
}

func runSetupRestore(ctx context.Context, c *command.Call, opts setupOptions) error {
	if opts.unpackDir != "" {
		return runUnpack(c, opts)
	}

	var result *setup.Result
	err := runWithGracefulStop(ctx, c, "to finish the restore, run the same command again", func(ctx context.Context) (err error) {
		result, err = setup.Restore(ctx, opts.Options, opts.restore)
		return err
	})
	if err != nil {
		return err
	}

	for _, doubt := range result.UnreachableURLErrors {
		c.Notef("planed: warning: %s", doubt)
	}

	if c.WantsJSON() {
		return printSetupResultJSON(c, result, opts.InviteFile)
	}
	if !result.WroteInvitation {
		printRestoreReport(result.Restored, opts.ReportStep)
	}

	c.Notef("\nPoint %s at this host, and allow TCP traffic to port %s through the firewall.", result.Plane.URL, strings.Join(result.PublicPorts, " and port "))
	if opts.URL == "" {
		c.Notef("If the plane or the depot has moved since the backup, run systemctl stop planed, then run this command again with --url or --depot-url.")
	}

	c.Notef("Move %s off this host once the server works.", opts.RecoveryKeyPath)
	c.Notef("The next backup runs tonight; keep %s until then.", opts.restore.BackupFile)
	if !result.WroteInvitation {
		c.Notef("All users must log in again: fleet login")
		return nil
	}

	c.Notef("For now, the server serves only machines. Send the invitation to the administrator who last changed the team, and have them run:")
	c.Notef("  fleet login --invite-file %s", command.Quote(filepath.Base(opts.InviteFile)))
	c.Notef("Without a team, run this command again with --replay-audit and a copy of the audit file, or with --accept-lost-deletions.")
	return nil
}

func runUnpack(c *command.Call, opts setupOptions) error {
	plane, err := setup.UnpackBackup(opts.Options, opts.restore, opts.unpackDir)
	if err != nil {
		return err
	}
	if c.WantsJSON() {
		return printSetupResultJSON(c, &setup.Result{Plane: plane}, "")
	}

	dir := filepath.Join(opts.unpackDir, "plane")
	c.Notef("%s contains the server's secret keys. Its plane and depot subdirectories are data directories, and host contains the options.", opts.unpackDir)
	c.Notef("Before you start that plane, run this with --replay-audit or --accept-lost-deletions:\n  %s",
		command.Quote("planed", "restore", "--data", dir, filepath.Join(dir, restore.PartStore)))
	return nil
}
