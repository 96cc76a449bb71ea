package datadir

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/filelock"
	"fleet.example/fleet/core/text/textfile"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/bolt"
	"fleet.example/fleet/planed/store/postgres"
)

// filePostgres exists while the store of the plane is in PostgreSQL.
const filePostgres = "postgres.json"

type postgresFile struct {
	DSNFile string `json:"dsn_file"`
}

// StableID returns a stable ID that ties a database to this plane. It uses the plane's creation time, because the
// URL and the root certificate can change.
func (p PlaneConfig) StableID() string { return p.CreatedAt.String() }

// DSNFilePath returns the path of the file with the plane's connection string, or "" if the store is in plane.db.
func DSNFilePath(dir string) (string, error) {
	path := filepath.Join(dir, filePostgres)
	b, err := textfile.ReadDecoded(path, maxFile)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	} else if err != nil {
		return "", err
	}

	var f postgresFile
	if json.Unmarshal(b, &f) != nil || !filepath.IsAbs(f.DSNFile) {
		return "", fmt.Errorf(`cannot read %s: expected {"dsn_file": "/PATH"}`, path)
	}

	return f.DSNFile, nil
}

// SetDSNFilePath records the path that DSNFile returns. It does not validate the file at that path.
func SetDSNFilePath(dir, dsnFile string) error {
	path := filepath.Join(dir, filePostgres)
	if dsnFile == "" {
		return durable.Remove(path)
	}
	abs, err := filepath.Abs(dsnFile)
	if old, _ := DSNFilePath(dir); err != nil || old == abs {
		return err
	}
	return durable.WriteFile(path, marshalIndented(postgresFile{abs}), 0o600)
}

// UsePostgres makes OpenStore use the database named in dsnFile. It fails if the store is still in plane.db.
func UsePostgres(dir, dsnFile string) error {
	if _, err := postgres.ReadDSN(dsnFile); err != nil {
		return err
	}

	if old, _ := DSNFilePath(dir); old == "" {
		path := filepath.Join(dir, FileStore)
		switch token, err := bolt.ReadFenceToken(path); {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return err
		case token == "":
			return fault.New(fault.Refused, wire.CodeConflict, "the store of this plane is in %s, not in PostgreSQL", path).
				WithHint("remove --postgres-dsn-file, or move the store with planed migrate --from %s --postgres-dsn-file %s",
					command.Quote(dir), command.Quote(dsnFile))
		}
	} else if abs, _ := filepath.Abs(dsnFile); abs != old { // test the new file before it replaces a working one
		s, err := openPostgres(dir, dsnFile, postgres.Options{Offline: true})
		if err != nil {
			return err
		}
		s.Close()
	}

	return SetDSNFilePath(dir, dsnFile)
}

func openPostgres(dir, dsnFile string, opts postgres.Options) (store.Store, error) {
	p, err := LoadPlaneConfig(dir)
	if err != nil {
		return nil, err
	}

	dsn, err := postgres.ReadDSN(dsnFile)
	if err != nil {
		return nil, err
	}

	opts.TempDir = dir
	opts.PlaneIdentity = p.StableID()
	s, err := postgres.Open(context.Background(), dsn, opts)
	if err == nil {
		return s, nil
	}

	f := fault.New(fault.Failure, fault.CodeFailure, "cannot open the store: %w", err)
	switch {
	case errors.Is(err, postgres.ErrRetired):
		return nil, f.WithHint("if the plane now has another database, update the connection string; if its store is now a file, this replica is not needed\nif planed migrate or planed restore was interrupted in %s, run it again", command.Quote(dir))
	case errors.Is(err, postgres.ErrMoving):
		return nil, f.WithHint("wait for planed migrate to finish, or run it again if it was interrupted")
	}

	return nil, f.WithHint("the connection string is in %s", command.Quote(dsnFile))
}

// TryDatabaseLogin logs in to the database of the plane in dir, if it has one.
func TryDatabaseLogin(ctx context.Context, dir string) error {
	dsnFile, err := DSNFilePath(dir)
	if err != nil || dsnFile == "" {
		return err
	}

	dsn, err := postgres.ReadDSN(dsnFile)
	if err != nil && strings.HasPrefix(dsnFile, "/run/credentials/") {
		return nil // systemd shows a credential only to its service
	}
	if err == nil {
		err = postgres.TryLogin(ctx, dsn)
	}
	if err != nil {
		return fault.New(fault.Failure, fault.CodeFailure, "%w", err).WithHint("the connection string is in %s", command.Quote(dsnFile))
	}
	return nil
}

// ReloadDSN reads the connection string of the plane in dir again, and gives it to its store.
func ReloadDSN(ctx context.Context, dir string, st *postgres.Store) error {
	dsnFile, err := DSNFilePath(dir)
	if err != nil {
		return err
	}
	dsn, err := postgres.ReadDSN(dsnFile)
	if err != nil {
		return err
	}
	return st.ReloadDBCredentials(ctx, dsn)
}

// ConnectMigrationDB returns a handle to the PostgreSQL database named in dsnFile, for use by the plane in dir.
func ConnectMigrationDB(dir, dsnFile string) (*postgres.MigrationDB, error) {
	p, err := LoadPlaneConfigWithHint(dir)
	if err != nil {
		return nil, err
	}
	dsn, err := postgres.ReadDSN(dsnFile)
	if err != nil {
		return nil, err
	}
	return postgres.Connect(dsn, p.StableID())
}

// fileMigrationLock is the lock file that planed migrate holds while it runs. The plane pauses until the lock is
// free, so it resumes even if planed migrate is killed.
const fileMigrationLock = "migrate.lock"

// LockMigration locks fileMigrationLock for a migration. It waits up to a minute, because the plane itself holds the lock
// while it restarts after an earlier migration.
func LockMigration(ctx context.Context, dir string) (unlock func(), err error) {
	f, err := os.OpenFile(filepath.Join(dir, fileMigrationLock), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("cannot lock the data directory: %w", err)
	}

	err = filelock.WaitLock(ctx, f, time.Minute, 50*time.Millisecond)
	if err == nil {
		return func() { f.Close() }, nil
	}

	f.Close()
	if errors.Is(err, filelock.ErrHeld) || ctx.Err() != nil {
		return nil, fault.New(fault.Refused, wire.CodeConflict, "planed migrate is already running in %s", dir)
	}

	return nil, fmt.Errorf("cannot lock the data directory: %w", err)
}
