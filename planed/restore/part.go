package restore

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/restoremark"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/filelock"
	"fleet.example/fleet/core/system/rmtree"
	"fleet.example/fleet/core/system/tarfiles"
	"fleet.example/fleet/planed/datadir"
)

// The plane's part of a server's backup is a tar archive with datadir.BackupFiles, and then the store.
const (
	// PartStore is the name of the store in that archive. It is a file for Run.
	PartStore = "store.db"

	savingFile   = ".saving.db"
	unpackingDir = ".unpacking"
)

// Copier writes a consistent copy of a store.
type Copier interface {
	Backup(ctx context.Context, w io.Writer) error
}

// WritePlaneBackup writes the plane's part of a server's backup. It needs room for a copy of the store in dir, and must not
// run twice at the same time.
func WritePlaneBackup(ctx context.Context, w io.Writer, dir string, store Copier, now time.Time) error {
	saving := filepath.Join(dir, savingFile) // with a fixed name, killed runs leave at most one copy
	file, err := os.OpenFile(saving, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer os.Remove(saving)

	if err := errors.Join(store.Backup(ctx, file), file.Close()); err != nil {
		return err
	}
	if err := datadir.MarkFileAsBackup(dir, saving, now); err != nil {
		return err
	}
	if err := checkRestorable(ctx, saving, now); err != nil {
		return err
	}

	archive := tar.NewWriter(w)
	for _, name := range datadir.BackupFiles {
		if err := tarfiles.AddFile(archive, name, filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	if err := tarfiles.AddFile(archive, PartStore, saving); err != nil {
		return err
	}

	return archive.Close()
}

// checkRestorable keeps backups that Run would refuse from displacing the good ones.
func checkRestorable(ctx context.Context, path string, now time.Time) error {
	st, err := datadir.OpenBackup(path, func() time.Time { return now })
	if err != nil {
		return err
	}
	problems, err := st.Verify(ctx)
	if len(problems) > 0 {
		err = fmt.Errorf("the store is not consistent: %s", problems[0])
	}
	return errors.Join(err, st.Close())
}

// PlaneRestoreOptions are the options of RestorePlaneBackup.
type PlaneRestoreOptions struct {
	Dir string
	// UnlockSecretDigest is the digest of the secret that opens the plane (package restoremark). If it is zero, the plane is open.
	UnlockSecretDigest secret.Digest
	AuditLogToReplay   io.Reader // a copy of the audit log to replay, or nil
	AcceptLostDatabase bool      // as in Options
	Now                func() time.Time
}

// RestorePlaneBackup restores what WritePlaneBackup has written. A directory that has a plane keeps its own keys, which are
// at least as new. After an interruption, the plane must not start until RestorePlaneBackup has been repeated.
func RestorePlaneBackup(ctx context.Context, part io.Reader, o PlaneRestoreOptions) (*Report, error) {
	unpacked := filepath.Join(o.Dir, unpackingDir)
	release, err := lockUnpacking(ctx, o.Dir)
	if err != nil {
		return nil, err
	}
	defer release()

	if err := rmtree.Remove(unpacked); err != nil {
		return nil, err
	}
	defer rmtree.Remove(unpacked)

	if err := unpack(part, unpacked); err != nil {
		return nil, fmt.Errorf("cannot unpack the plane: %w", err)
	}

	run := Options{Dir: o.Dir, BackupFile: filepath.Join(unpacked, PartStore),
		SkipReplay: o.AuditLogToReplay == nil, AcceptLostDatabase: o.AcceptLostDatabase, Now: o.Now}
	if o.AuditLogToReplay != nil {
		run.AuditFile = filepath.Join(unpacked, "audit.log")
		if err := tarfiles.WriteFileDurably(run.AuditFile, o.AuditLogToReplay); err != nil {
			return nil, err
		}
	}

	if err := installPlaneFilesIfMissing(unpacked, o.Dir); err != nil {
		return nil, err
	}
	if err := SetAside(filepath.Join(o.Dir, FormerFile), ""); err != nil {
		return nil, err
	}

	mark := restoremark.ForDataDir(o.Dir)
	run.followsUnopenedRestore = mark.CheckKeyAdmitted("") != nil
	state := restoremark.State{SecretDigest: o.UnlockSecretDigest.Hex(), RestoredAt: o.Now().UTC()}
	if !o.UnlockSecretDigest.IsZero() { // the old store is never without the mark
		if err := mark.Set(state); err != nil {
			return nil, err
		}
	}

	report, err := Run(ctx, run)
	if f := fault.Of(err); f != nil && run.AuditFile != "" { // the person does not know the copy
		f.Msg = strings.ReplaceAll(f.Msg, run.AuditFile, "--replay-audit")
		return nil, f
	}
	if err != nil {
		return nil, err
	}
	if report.BackupAt != nil {
		state.BackupAt = report.BackupAt.Time
	}

	if o.UnlockSecretDigest.IsZero() {
		return report, mark.Remove()
	}

	return report, mark.Set(state)
}

// lockUnpacking waits for a run that has outlived a killed planed setup.
func lockUnpacking(ctx context.Context, dir string) (release func(), err error) {
	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}

	lock, err := os.OpenFile(filepath.Join(dir, unpackingDir+".lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}

	if err := filelock.WaitLock(ctx, lock, 5*time.Minute, 100*time.Millisecond); err != nil {
		lock.Close()
		return nil, fmt.Errorf("another restore is running: %w", err)
	}

	return func() { lock.Close() }, nil
}

func unpack(part io.Reader, into string) error {
	err := tarfiles.Walk(part, func(name string, _ int64, content io.Reader) error {
		if name != PartStore && !slices.Contains(datadir.BackupFiles, name) {
			return fmt.Errorf("this planed does not recognize the file %q", name)
		}
		return tarfiles.WriteFileDurably(filepath.Join(into, name), content)
	})
	if err != nil {
		return err
	}
	_, err = os.Stat(filepath.Join(into, PartStore))
	return err
}

// installPlaneFilesIfMissing moves plane.json last, so that a directory which has that file has all.
func installPlaneFilesIfMissing(unpacked, dir string) error {
	if plane, err := datadir.LoadPlaneConfig(dir); err == nil {
		if _, err := datadir.LoadAuthority(dir, plane); err == nil {
			return nil
		}
	}

	if err := durable.Remove(filepath.Join(dir, datadir.FilePlane)); err != nil {
		return err
	}

	for _, name := range datadir.BackupFiles {
		if name == datadir.FilePlane {
			continue
		}
		if err := durable.Rename(filepath.Join(unpacked, name), filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	return durable.Rename(filepath.Join(unpacked, datadir.FilePlane), filepath.Join(dir, datadir.FilePlane))
}

// SetAside adds a suffix and the first free number to the name of a file or directory, if it exists.
func SetAside(path, suffix string) error {
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return durable.Rename(path, NextNumberedPath(path+suffix))
}

// NextNumberedPath returns a path with the first number that no file has.
func NextNumberedPath(path string) string {
	for n := 1; ; n++ {
		numbered := fmt.Sprintf("%s.%d", path, n)
		if _, err := os.Lstat(numbered); err != nil {
			return numbered
		}
	}
}
