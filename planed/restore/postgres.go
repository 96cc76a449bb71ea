package restore

import (
	"context"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/store/postgres"
)

// A PostgreSQL plane is restored to a file, like any other plane. Its database is then the previous store: it
// keeps its data, but no replica serves it again. If the restore is interrupted after the database was retired,
// no store serves until the restore is repeated.

// Values of Report.Database.
const (
	DatabaseRetired  = "retired"
	DatabaseUnusable = "unusable" // the restore could not retire the database
)

// retire closes the plane's database for all replicas, if the plane has one. A lost database is no obstacle,
// since that is when a restore is needed.
func (o Options) retire(ctx context.Context, r *Report) error {
	dsnFile, err := datadir.DSNFile(o.Dir)
	if dsnFile == "" {
		return err
	}
	r.Database = DatabaseUnusable
	db, err := datadir.Connect(o.Dir, dsnFile)
	if err != nil {
		return nil
	}
	defer db.Close()
	status, err := db.Status(ctx, false)
	if err != nil || status.State == postgres.Empty {
		return ctx.Err()
	}
	if serving, _ := db.Serving(ctx); serving {
		return fault.New(fault.Refused, wire.CodeConflict, "the plane's database is in use").WithHint("stop all replicas first")
	}
	if db.Set(ctx, status, postgres.Status{State: postgres.Left}) == nil {
		r.Database = DatabaseRetired
	}
	return nil
}
