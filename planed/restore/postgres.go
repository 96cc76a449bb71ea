package restore

import (
	"context"
	"os"
	"path/filepath"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/store/bolt"
	"fleet.example/fleet/planed/store/postgres"
)

// A restore always produces a bbolt file, even if the plane was using PostgreSQL. The old database keeps its
// data, but is marked as retired so that no replica uses it again. If the restore is interrupted after retiring
// the database, the plane cannot start until the restore is rerun.

// Values of Report.DatabaseOutcome.
const (
	DatabaseRetired  = "retired"
	DatabaseUnusable = "unusable" // the restore could not retire the database
)

// retireDatabaseIfAny marks the plane's PostgreSQL database, if any, so that replicas stop using it. If marking fails, the
// database may still be in use, so the restore continues only with --database-lost.
func (o Options) retireDatabaseIfAny(ctx context.Context, r *Report) error {
	dsnFile, err := datadir.DSNFilePath(o.Dir)
	if dsnFile == "" {
		return err
	}

	switch err := o.copyAndRetireDatabase(ctx, dsnFile, r); {
	case err == nil:
		r.DatabaseOutcome = DatabaseRetired
	case fault.Of(err).Code == wire.CodeConflict || ctx.Err() != nil:
		return err
	case o.AcceptLostDatabase:
		r.DatabaseOutcome = DatabaseUnusable
	default:
		return fault.New(fault.Refused, wire.CodeConflict, "cannot mark the plane's database as retired: %s", err).
			WithHint("if the database is lost or damaged, stop all replicas and add --database-lost")
	}

	return nil
}

func (o Options) copyAndRetireDatabase(ctx context.Context, dsnFile string, r *Report) error {
	db, err := datadir.ConnectMigrationDB(o.Dir, dsnFile)
	if err != nil {
		return err
	}
	defer db.Close()

	status, err := db.UpgradeSchemaAndGetStatus(ctx, false)
	if err != nil || status.State == postgres.Left {
		return err
	} else if status.State == postgres.Empty {
		return postgres.ErrEmpty
	}

	if serving, err := db.HasLiveReplica(ctx); err != nil {
		return err
	} else if serving {
		return fault.New(fault.Refused, wire.CodeConflict, "the plane's database is in use").WithHint("stop all replicas first")
	}

	former := filepath.Join(o.Dir, FormerFile)
	if _, err := os.Lstat(former); err == nil {
		return formerExistsError(former)
	}

	if err := saveDatabaseCopy(ctx, db, former); err == nil {
		r.FormerStorePath = former
	} else if !o.AcceptLostDatabase {
		return err
	}

	return db.CompareAndSetStatus(ctx, status, postgres.MigrationStatus{State: postgres.Left})
}

// saveDatabaseCopy copies the database to a file, so that a mistaken restore can be undone.
func saveDatabaseCopy(ctx context.Context, db *postgres.MigrationDB, path string) error {
	tmp, err := durable.CreateTemp(filepath.Split(path))
	if err != nil {
		return err
	}

	tmp.Close()
	defer os.Remove(tmp.Name())

	if err := bolt.BuildFromDump(ctx, tmp.Name(), "", db.Dump); err != nil {
		return err
	}
	if err := os.Rename(tmp.Name(), path); err != nil {
		return err
	}

	return durable.SyncDir(filepath.Dir(path))
}
