package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/backup"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/restore"
	"fleet.example/fleet/planed/setup"
)

func runServerBackup(ctx context.Context, c *command.Call) error {
	if dir := dataFlagValue(c); dir != "" && dir != setup.PlaneDir {
		return fault.Usagef("--server requires a plane created by planed setup in %s", setup.PlaneDir)
	}

	say := func(_, format string, args ...any) { c.Notef("planed: %s", fmt.Sprintf(format, args...)) }
	path := c.Arg(0)
	var err error
	switch {
	case len(c.Args) == 0:
		path, err = setup.Backup(ctx, say)
	case path == "" || path == "-":
		err = fault.Usagef("with --server, FILE must be the name of a new file")
	default:
		err = createNewFileAtomically(path, "write the backup", func(f *os.File) error { return setup.WriteBackup(ctx, f, say) })
	}
	if err != nil {
		return err
	}

	_, err = c.Stdout.Printf("%s\n", path)
	return err
}

func isServerBackup(path string) bool {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() { // a pipe can be opened only once
		return false
	}
	file, err := os.Open(path)
	if err != nil {
		return false
	}
	defer file.Close()
	return backup.IsServerBackup(file)
}

// Package setup runs the following commands under the plane's account.

func savePlanePartCommand() *command.Command {
	return &command.Command{
		Name: "save-part", Summary: "print the plane's part of a server's backup", Hidden: true,
		Flags: command.Flags{dataFlag()},
		Run: func(ctx context.Context, c *command.Call) error {
			return withMaintenance(c, func(dir string, _ datadir.PlaneConfig, m admin.Maintenance) error {
				return restore.WritePlaneBackup(ctx, c.Stdout.Raw(), dir, m, time.Now())
			})
		},
	}
}

func signBackupCommand() *command.Command {
	return &command.Command{
		Name: "sign-backup", ArgsUsage: "DIGEST", Summary: "print the signature of a server's backup", Hidden: true, MinArgs: 1, MaxArgs: 1,
		Flags: command.Flags{dataFlag()},
		Run:   runSignBackup,
	}
}

func runSignBackup(_ context.Context, c *command.Call) error {
	dir, plane, err := loadDataDirConfig(c)
	if err != nil {
		return err
	}

	authority, err := datadir.LoadAuthority(dir, plane)
	if err != nil {
		return err
	}

	signature, err := backup.SignDigest(authority, c.Arg(0))
	if err != nil {
		return err
	}

	_, err = c.Stdout.Raw().Write(signature)
	return err
}

func restorePlanePartCommand() *command.Command {
	var replay bool
	o := restore.PlaneRestoreOptions{Now: time.Now}
	return &command.Command{
		Name: "restore-part", ArgsUsage: "[DIGEST]", Summary: "read the plane's part of a server's backup", Hidden: true, MaxArgs: 1,
		Flags: command.Flags{requiredDataFlag(), databaseLostFlag(&o.AcceptLostDatabase),
			command.Bool(&replay, "replay-audit", "read a copy of the audit log from file descriptor 3")},
		Run: func(ctx context.Context, c *command.Call) error { return runRestorePlanePart(ctx, c, o, replay) },
	}
}

func runRestorePlanePart(ctx context.Context, c *command.Call, o restore.PlaneRestoreOptions, replay bool) (err error) {
	if o.Dir, err = dataDir(c); err != nil {
		return err
	}

	if c.Arg(0) != "" {
		if o.UnlockSecretDigest, err = secret.ParseDigest(c.Arg(0)); err != nil {
			return err
		}
	}

	if replay {
		o.AuditLogToReplay = os.NewFile(3, "the audit log")
	}

	report, err := restore.RestorePlaneBackup(ctx, c.InterruptibleStdin(), o)
	if err != nil {
		return err
	}

	return json.NewEncoder(c.Stdout.Raw()).Encode(report)
}
