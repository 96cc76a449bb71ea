package postgres

import (
	"context"
	"embed"
	"io/fs"
	"time"
)

// A released migration never changes. A new one only adds tables, indexes and columns with defaults, so that the
// previous release keeps running next to the new one. A migration that breaks older releases must raise the
// "oldest" column in the "plane" table.
//
//go:embed migrations/*.sql
var migrationFiles embed.FS

// embeddedMigrations returns the migrations. The first one is version 1.
func embeddedMigrations() (all []string) {
	names, _ := fs.Glob(migrationFiles, "migrations/*.sql") // embedded files are always readable
	for _, name := range names {
		b, _ := migrationFiles.ReadFile(name)
		all = append(all, string(b))
	}
	return all
}

// schemaVersion returns the last migration that was applied, or 0.
func (s *Store) schemaVersion(ctx context.Context) (has int, err error) {
	err = s.runTx(ctx, unguardedMode, func(t *tx) error { return t.query(`SELECT version FROM plane`, nil, args{&has}, nil) })
	if hasSQLState(err, "42P01") { // no such table
		return 0, nil
	}
	return has, err
}

// migrateSchema applies the missing migrations, each in one transaction. If several replicas try at once, one succeeds
// and the others see that the migration is already applied.
func (s *Store) migrateSchema(ctx context.Context, create bool) error {
	var last error
	for tried := -1; ; {
		has, err := s.schemaVersion(ctx)
		switch {
		case err != nil || has >= len(s.opts.migrations):
			return err
		case has == 0 && !create:
			return ErrEmpty
		case has == tried:
			return last
		}

		tried = has
		last = s.runTx(ctx, txMode{beginSQL: beginWrite, roundTripTimeout: 10 * time.Minute,
			idleTimeout: roundTripTimeout, skipPlaneCheck: true}, func(t *tx) error {
			// Use a short timeout, because all check-ins are blocked while a migration waits for a table lock.
			if has > 0 {
				t.queueExec(`SELECT set_config('lock_timeout', '3000', true)`)
				if t.execRowsAffected(`SELECT 1 FROM plane WHERE version = $1 FOR UPDATE`, has) == 0 {
					return nil
				}
			}

			if t.sendQueued() != nil {
				return t.firstErr
			}

			ctx, cancel := context.WithTimeout(ctx, t.mode.roundTripTimeout)
			defer cancel()

			_, err := t.conn.Exec(ctx, s.opts.migrations[has])
			// Update the version after the migration has run, because some databases commit schema changes
			// immediately.
			t.queueExec(`UPDATE plane SET version = $1`, has+1)
			return wrapDBError(err)
		})
	}
}
