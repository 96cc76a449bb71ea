package cli

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/restore"
	"fleet.example/fleet/planed/setup"
)

func backupCommand() *command.Command {
	var whole bool
	return &command.Command{
		Name: "backup", ArgsUsage: "FILE|--server [FILE]", Summary: "back up the store to FILE, or the whole server", MaxArgs: 1,
		Help: `With --server, run as root, this makes the same backup that planed setup schedules every night:
it writes one encrypted file for planed setup --restore and prints its path. With FILE, it writes
that file instead, and leaves the nightly backups alone.

Without --server, FILE has only the store, which planed restore puts back, and none of the
certificates and keys in the data directory. Its checksum is written to FILE.sha256 in sha256sum
format. If FILE is a directory, the backup is written to a new timestamped file in it. If FILE
is -, the backup goes to standard output; this needs space for one copy of the store in the data
directory.

FILE must not exist yet, and is created with mode 0600.`,
		Flags: command.Flags{dataFlag(), command.Bool(&whole, "server", "back up the plane and the depot into "+setup.BackupDir)},
		Run: func(ctx context.Context, c *command.Call) error {
			if !whole && len(c.Args) == 0 {
				return fault.Usagef("specify either FILE or --server").WithHint("usage: %s", c.UsageLine)
			}
			if whole {
				return runServerBackup(ctx, c)
			}
			return runBackup(ctx, c, c.Arg(0))
		},
	}
}

func runBackup(ctx context.Context, c *command.Call, file string) error {
	if file == "-" && command.IsTerminal(c.Stdout) {
		return fault.Usagef("cannot write a backup to a terminal").WithHint("redirect standard output, or specify a file")
	}

	return withMaintenance(c, func(dir string, _ datadir.PlaneConfig, m admin.Maintenance) error {
		if file == "-" {
			return streamBackup(ctx, c.Stdout.Raw(), dir, m)
		}
		if st, err := os.Stat(file); err == nil && st.IsDir() {
			file = filepath.Join(file, "plane-"+time.Now().UTC().Format("20060102T150405.000Z")+".db")
		}
		return writeBackupAndChecksum(ctx, file, dir, m)
	})
}

// writeBackupAndChecksum writes a backup and its checksum to new files.
func writeBackupAndChecksum(ctx context.Context, file, dir string, m admin.Maintenance) error {
	return createNewFileAtomically(file, "write the backup", func(f *os.File) error {
		if err := writeMarkedBackup(ctx, f, dir, m); err != nil {
			return err
		}
		sum := sha256.New()
		if _, err := io.Copy(sum, f); err != nil {
			return err
		}
		// Write the checksum before createNewFileAtomically gives the backup its final name. Every complete
		// backup therefore has a checksum.
		line := fmt.Sprintf("%x  %s\n", sum.Sum(nil), filepath.Base(file))
		return durable.WriteFile(file+restore.SumSuffix, []byte(line), 0o600)
	})
}

// streamBackup writes a backup to w. It needs a temporary file, because only a file can be marked as a backup.
func streamBackup(ctx context.Context, w io.Writer, dir string, m admin.Maintenance) error {
	f, err := os.CreateTemp(dir, ".backup-*") // CreateTemp uses mode 0600
	if err != nil {
		return fmt.Errorf("cannot write the backup: %w", err)
	}
	defer f.Close()

	err = writeMarkedBackup(ctx, f, dir, m)
	os.Remove(f.Name()) // before the copy, because a closed pipe ends the process
	if err == nil {
		_, err = io.Copy(w, f)
	}
	if err != nil {
		return fmt.Errorf("cannot write the backup: %w", err)
	}

	return nil
}

// writeMarkedBackup writes a backup to an empty file, and rewinds the file.
func writeMarkedBackup(ctx context.Context, f *os.File, dir string, m admin.Maintenance) error {
	if err := m.Backup(ctx, f); err != nil {
		return err
	}
	if err := datadir.MarkFileAsBackup(dir, f.Name(), time.Now()); err != nil {
		return err
	}
	_, err := f.Seek(0, io.SeekStart)
	return err
}
