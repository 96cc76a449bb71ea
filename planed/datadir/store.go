package datadir

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/planed/ca"
	"fleet.example/fleet/planed/clockjump"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/bolt"
	"fleet.example/fleet/planed/store/postgres"
)

func openStore(path string, o bolt.Options) (store.Backup, error) {
	s, err := bolt.Open(path, o)
	if err != nil {
		return nil, err // not s, because an interface that contains a nil *bolt.Store is not nil
	}
	return s, nil
}

func createStore(dir string) (store.Store, error) {
	return openStore(filepath.Join(dir, FileStore), bolt.Options{Create: true, Offline: true})
}

// OpenStore opens the plane's store in dir. Set `offline` for maintenance while the plane is stopped. An offline
// store does not update the record of when the plane was last running, and does not load machines into memory
// (bolt.Options.SkipLoadingMachines).
func OpenStore(dir string, offline bool) (store.Store, error) {
	clock := clockjump.Open(filepath.Join(dir, fileClock), estimateLastRun(dir))
	if dsnFile, err := DSNFilePath(dir); err != nil {
		return nil, err
	} else if dsnFile != "" {
		os.Remove(filepath.Join(dir, FileExportReserve)) // from before planed migrate
		return openPostgres(dir, dsnFile, postgres.Options{Offline: offline, ClockJumpGuard: clock})
	}

	opts := bolt.Options{Offline: offline, SkipLoadingMachines: offline, ClockJumpGuard: clock}
	if !offline {
		opts.ExportReservePath = filepath.Join(dir, FileExportReserve)
	}
	s, err := openStore(filepath.Join(dir, FileStore), opts)
	if errors.As(err, new(*store.DamagedError)) {
		return nil, fault.New(fault.Failure, fault.CodeFailure, "cannot open the store: %w", err).
			WithHint("run planed check --data %s to see what can be recovered, then restore the store from a backup", command.Quote(dir))
	}
	if errors.Is(err, bolt.ErrFenced) {
		return nil, fault.Of(err).WithHint("finish the move: planed migrate --from %s --postgres-dsn-file FILE", command.Quote(dir))
	}

	if _, noKey := os.Lstat(filepath.Join(dir, FileReplicaKey)); noKey == nil && errors.Is(err, fs.ErrNotExist) {
		return nil, fault.Of(err).WithHint("start a new replica with: planed serve --data %s --postgres-dsn-file FILE", command.Quote(dir))
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fault.Of(err).WithHint("restore it from a backup: planed restore --data %s BACKUP", command.Quote(dir))
	}

	return s, err
}

// estimateLastRun estimates when the plane last ran, from the times of its directory and its store.
func estimateLastRun(dir string) (last time.Time) {
	for _, path := range []string{dir, filepath.Join(dir, FileStore)} {
		if st, err := os.Stat(path); err == nil && st.ModTime().After(last) {
			last = st.ModTime()
		}
	}
	return last
}

// SalvageAudit writes the newest readable audit entries of a damaged store to w, one per line.
func SalvageAudit(dir string, w io.Writer) (store.SalvageableAudit, error) {
	return bolt.SalvageAuditLog(filepath.Join(dir, FileStore), w)
}

// OpenBackup opens a copy of a backup file, to turn it into a store.
func OpenBackup(path string, now func() time.Time) (store.Backup, error) {
	return openStore(path, bolt.Options{Offline: true, SkipLoadingMachines: true, AllowBackup: true, Now: now})
}

// MarkFileAsBackup marks a file written by store.Maintenance.Backup as a backup, so that no plane opens it as a live
// store. It also records the root of the plane in dir.
func MarkFileAsBackup(dir, path string, at time.Time) error {
	root, err := RootCAInfo(dir)
	if err != nil {
		return err
	}
	return bolt.CompactAndMarkBackup(path, at, root)
}

// RootCAInfo describes the root that the plane in dir uses.
func RootCAInfo(dir string) (store.RootCertInfo, error) {
	p, err := LoadPlaneConfig(dir)
	if err != nil {
		return store.RootCertInfo{}, err
	}
	root := store.RootCertInfo{CAPin: p.CAPin, PlaneCreated: p.CreatedAt.Time}
	for _, file := range []string{FileRootCert, fileNextRoot} { // a backup must work even if these files are damaged
		if c, err := readCert(dir, file); err == nil && ca.Pin(c) == p.CAPin {
			root.ValidFrom = c.NotBefore
		}
	}
	return root, nil
}
