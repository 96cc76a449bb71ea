// Package storemove moves the store of a plane from its file to PostgreSQL, and back.
//
// # Why only one store is live at a time
//
// An outdated copy would accept machines that were deleted since. So the source is closed for good before the
// target opens, and a random token ties the two steps together:
//
//	To PostgreSQL                            To the file
//	1. set "arriving", with the token        1. set "leaving", with the token
//	2. copy and compare                      2. copy to a file fenced with the token, and compare
//	3. fence the file with the token         3. set "left", with the token
//	4. set "live"                            4. remove the fence
//
// The quoted names are values of postgres.MigrationState. A fenced file has a mark that stops any planed from serving it.
//
// After an interruption before step 3, the source has all data, and the next run starts again with a new token.
// After step 3, both sides have the same token, and the next run does only step 4.
//
// The package must not know the command line or a running plane.
package storemove

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/backoff"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/store/bolt"
	"fleet.example/fleet/planed/store/postgres"
)

// Schema is the JSON schema name of Report.
const Schema = "fleet.plane-migrated/v1"

// Report is the result of a migration.
type Report struct {
	Schema      string `json:"schema"`
	TargetStore string `json:"store"` // where the plane is now: "postgres" or "file"
	// Tables and AuditHead are unset if this run only completed an interrupted migration that had already copied the
	// records.
	Tables    []TableCounts   `json:"tables"`
	AuditHead *wire.AuditHead `json:"audit_head"` // the last entry of the audit log; null if unknown
}

// Options are the options of ToPostgres and ToFile.
type Options struct {
	DataDir string
	DSNFile string
	// PausePlane asks a running plane to release its store. It is called only after connecting to the database has
	// succeeded.
	PausePlane func(context.Context) error

	testHookBetweenSteps func() error // for tests: called between two steps
}

// migration holds the state of one call to ToPostgres or ToFile.
type migration struct {
	Options
	boltPath string // path of the bbolt file
	db       *postgres.MigrationDB
	dbStatus postgres.MigrationStatus
	report   Report
}

// ToPostgres moves the plane from its file to an empty database.
func ToPostgres(ctx context.Context, o Options) (*Report, error) {
	return runMigration(ctx, o, "postgres", (*migration).toPostgres)
}

// ToFile moves the plane from its database to the file in the data directory.
func ToFile(ctx context.Context, o Options) (*Report, error) {
	return runMigration(ctx, o, "file", (*migration).toFile)
}

func runMigration(ctx context.Context, o Options, to string, f func(*migration, context.Context) error) (*Report, error) {
	db, err := datadir.ConnectMigrationDB(o.DataDir, o.DSNFile)
	if err != nil {
		return nil, err
	}
	defer db.Close()

	unlock, err := datadir.LockMigration(ctx, o.DataDir)
	if err != nil {
		return nil, err
	}
	defer unlock()

	m := &migration{Options: o, db: db, boltPath: filepath.Join(o.DataDir, datadir.FileStore),
		report: Report{Schema: Schema, TargetStore: to, Tables: []TableCounts{}}}
	if m.dbStatus, err = db.UpgradeSchemaAndGetStatus(ctx, to == "postgres"); errors.Is(err, postgres.ErrForeign) {
		return nil, refusalError("%s", err)
	} else if err != nil {
		return nil, err
	}

	if err = f(m, ctx); err != nil && fault.Of(err).Hint == "" {
		err = fault.Of(err).WithHint("nothing is lost; fix the cause of this error and run the same command again")
	}

	return &m.report, err
}

func refusalError(format string, args ...any) *fault.Error {
	return fault.New(fault.Refused, wire.CodeConflict, format, args...)
}

// runSteps runs the steps until one fails.
func (m *migration) runSteps(all ...func() error) error {
	for _, step := range all {
		err := step()
		if err == nil && m.testHookBetweenSteps != nil {
			err = m.testHookBetweenSteps()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// setStateGrace is how long a change of state may continue after an interrupt.
const setStateGrace = 30 * time.Second

// setDBState changes the database's state. It outlasts an interrupt, which could otherwise leave neither store live.
func (m *migration) setDBState(interruptible context.Context, state postgres.MigrationState, token string) error {
	ctx, cancel := context.WithCancel(context.WithoutCancel(interruptible))
	defer cancel()

	stop := context.AfterFunc(interruptible, func() {
		backoff.Sleep(ctx, setStateGrace)
		cancel()
	})
	defer stop()

	to := postgres.MigrationStatus{State: state, MigrationToken: token}
	err := m.db.CompareAndSetStatus(ctx, m.dbStatus, to)
	if err == nil {
		m.dbStatus = to
	}

	return err
}

// openBoltWithRetry opens a bbolt file. It waits up to a minute for a running plane to release the file.
func openBoltWithRetry(ctx context.Context, path string) (*bolt.Store, error) {
	for end := time.Now().Add(time.Minute); ; {
		s, err := bolt.Open(path, bolt.Options{Offline: true, SkipLoadingMachines: true, AllowFenced: true}) // waits a second for the lock
		if !errors.Is(err, bolt.ErrInUse) || ctx.Err() != nil || time.Now().After(end) {
			return s, err
		}
	}
}

func (m *migration) toPostgres(ctx context.Context) error {
	used, err := datadir.DSNFilePath(m.DataDir)
	moved := refusalError("the plane in %s has already moved to another database", m.DataDir).
		WithHint("first move it back with planed migrate --to %s; if that database is lost, see planed help restore", command.Quote(m.DataDir))
	switch state := m.dbStatus.State; {
	case err != nil:
		return err
	case state == postgres.Live && used != "":
		if same, err := m.hasSameDSN(used); !same && !errors.Is(err, fs.ErrNotExist) {
			return cmp.Or[error](err, moved)
		}
		return datadir.SetDSNFilePath(m.DataDir, m.DSNFile) // already migrated; save the DSN file's path, which may have changed
	case state == postgres.Empty && used != "":
		return moved
	case state != postgres.Empty && state != postgres.Arriving:
		return refusalError("the database is not empty: it already holds this plane's data, or an outdated copy of it").
			WithHint("create a new database; planed never overwrites one")
	}

	if err := m.PausePlane(ctx); err != nil {
		return err
	}

	file, err := openBoltWithRetry(ctx, m.boltPath)
	if err != nil {
		return err
	}
	defer file.Close()

	token := file.FenceToken()
	if token == "" {
		token = rand.Text()
		var source dumpInventory
		err = m.runSteps(
			func() error { return m.setDBState(ctx, postgres.Arriving, token) },
			func() error { return m.db.ReplaceWithDump(ctx, token, source.resetAndRecordDump(file.Dump)) },
			func() error { return source.verifyCopy(ctx, m.db.Dump, &m.report) },
			func() error { return file.SetFenceToken(token) })
	} else if token != m.dbStatus.MigrationToken {
		err = moved
	}
	if err != nil {
		return err
	}

	return m.runSteps(
		func() error { return datadir.SetDSNFilePath(m.DataDir, m.DSNFile) },
		func() error { return m.setDBState(ctx, postgres.Live, token) })
}

func (m *migration) toFile(ctx context.Context) error {
	used, err := datadir.DSNFilePath(m.DataDir)
	switch state := m.dbStatus.State; {
	case err != nil:
		return err
	case state == postgres.Empty || state == postgres.Arriving:
		return refusalError("%s", postgres.ErrEmpty).WithHint("check the connection string in %s", command.Quote(m.DSNFile))
	case used == "" && state == postgres.Left:
		return nil
	case used == "":
		return refusalError("the plane in %s does not use PostgreSQL", m.DataDir).WithHint("specify a replica's data directory")
	}

	// Accept only the connection string that the plane uses. Another one could name an outdated copy of the database,
	// which could bring deleted machines back.
	if same, err := m.hasSameDSN(used); !same {
		return cmp.Or[error](err, refusalError("the connection string in --postgres-dsn-file is not the one that the plane uses").
			WithHint("use --postgres-dsn-file %s", command.Quote(used)))
	}
	if err := m.PausePlane(ctx); err != nil {
		return err
	}

	if m.dbStatus.State != postgres.Left {
		token := rand.Text()
		err := m.runSteps(
			func() error { return m.setDBState(ctx, postgres.Leaving, token) },
			func() error {
				err := m.copyToFencedFile(ctx, token)
				if err != nil {
					m.setDBState(ctx, postgres.Live, "") // if this rollback fails, the plane is down until planed migrate is rerun
				}
				return err
			},
			func() error { return m.setDBState(ctx, postgres.Left, token) })
		if err != nil {
			return err
		}
	}

	return m.runSteps(func() error { return m.unfenceBoltFile(ctx) }, func() error { return datadir.SetDSNFilePath(m.DataDir, "") })
}

// copyToFencedFile copies the database into the bbolt file. The file is fenced (marked as unusable) until the migration
// completes.
func (m *migration) copyToFencedFile(ctx context.Context, token string) error {
	switch old, err := bolt.ReadFenceToken(m.boltPath); {
	case err == nil && old == "", errors.Is(err, bolt.ErrInUse):
		return refusalError("%s is a working store, which planed never overwrites", m.boltPath).WithHint("move it elsewhere")
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return refusalError("cannot tell whether %s is a working store: %s", m.boltPath, err).WithHint("move it elsewhere")
	}

	if err := durable.RemoveTempFilesOf(m.boltPath); err != nil {
		return err
	}

	tmp, err := durable.CreateTemp(m.DataDir, datadir.FileStore)
	if err != nil {
		return err
	}

	tmp.Close()
	defer os.Remove(tmp.Name())

	var source dumpInventory
	if err := bolt.BuildFromDump(ctx, tmp.Name(), token, source.resetAndRecordDump(m.db.Dump)); err != nil {
		return err
	}

	file, err := openBoltWithRetry(ctx, tmp.Name())
	if err != nil {
		return err
	}

	if err := cmp.Or(source.verifyCopy(ctx, file.Dump, &m.report), file.Close()); err != nil {
		return err
	}
	if err := os.Rename(tmp.Name(), m.boltPath); err != nil {
		return err
	}

	return durable.SyncDir(m.DataDir)
}

func (m *migration) unfenceBoltFile(ctx context.Context) error {
	elsewhere := refusalError("the plane no longer uses this database, but its store was not moved to %s", m.DataDir).
		WithHint("use the same data directory as in the earlier migration or restore")
	file, err := openBoltWithRetry(ctx, m.boltPath)
	if errors.Is(err, fs.ErrNotExist) {
		return elsewhere
	} else if err != nil {
		return err
	}
	defer file.Close()

	if token := file.FenceToken(); token != "" && token != m.dbStatus.MigrationToken {
		return elsewhere
	}

	return file.SetFenceToken("")
}

// hasSameDSN reports whether the given file contains the same connection string as m.DSNFile.
func (m *migration) hasSameDSN(file string) (bool, error) {
	theirs, err := postgres.ReadDSN(file)
	if err != nil {
		return false, err
	}
	ours, err := postgres.ReadDSN(m.DSNFile)
	return ours.Digest() == theirs.Digest(), err
}
