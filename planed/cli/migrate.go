package cli

import (
	"context"
	"path/filepath"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/storemove"
)

type migrateOptions struct {
	fromDataDir string
	toDataDir   string
	dsnFile     string
}

func migrateCommand() *command.Command {
	var opts migrateOptions
	return &command.Command{
		Name: "migrate", Summary: "move the plane's store to PostgreSQL, or back",
		Help: `--from moves the store from the data directory to an empty database. --to moves it back to
one replica's data directory.

All records are copied, read back and compared, and the audit chain is verified. The old store
is kept, but planed never uses it again. A plane running in DIR responds with 503 during the
copy, then continues with the new store. If the command is interrupted, run it again.

The plane reads FILE every time it starts, so keep the file, with mode 0600. When run as root,
this command acts as the owner of DIR.`,
		Flags: append(command.JSONFlags(false),
			command.String(&opts.fromDataDir, "from", "", "move from the data directory `DIR` to PostgreSQL"),
			command.String(&opts.toDataDir, "to", "", "move from PostgreSQL to the data directory `DIR`"),
			command.String(&opts.dsnFile, "postgres-dsn-file", "", "read the database connection string from `FILE`")),
		Run: func(ctx context.Context, c *command.Call) error { return runMigrate(ctx, c, opts) },
	}
}

func runMigrate(ctx context.Context, c *command.Call, opts migrateOptions) error {
	switch {
	case (opts.fromDataDir == "") == (opts.toDataDir == ""):
		return fault.Usagef("use either --from DIR or --to DIR")
	case opts.dsnFile == "":
		return fault.Usagef("--postgres-dsn-file FILE is missing")
	}

	dir, err := filepath.Abs(opts.fromDataDir + opts.toDataDir)
	if err != nil {
		return err
	}

	if err := datadir.RunAsDirOwner(dir); err != nil {
		return err
	}

	move := storemove.ToPostgres
	if opts.toDataDir != "" {
		move = storemove.ToFile
	}

	pause := func(ctx context.Context) error {
		client, err := dialIfRunning(dir)
		if client == nil {
			return err
		}
		if opts.toDataDir != "" {
			return client.PauseForMigration(ctx, "")
		}

		abs, err := filepath.Abs(opts.dsnFile)
		if err != nil {
			return err
		}

		return client.PauseForMigration(ctx, abs)
	}

	var r *storemove.Report
	const hint = "nothing is lost; to finish the migration, or if the plane still responds with 503, run the same command again"
	err = runWithGracefulStop(ctx, c, hint, func(ctx context.Context) (err error) {
		r, err = move(ctx, storemove.Options{DataDir: dir, DSNFile: opts.dsnFile, PausePlane: pause})
		return err
	})

	return c.PrintResult(r, err, func() error {
		if r.AuditHead == nil {
			c.Notef("An earlier run of planed migrate already copied and verified the records.")
		} else {
			printMigratedTableCounts(c.Stdout, r)
		}
		if opts.toDataDir == "" {
			c.Notef("The store is in PostgreSQL. If the plane is not running, start it with: planed serve --data %s", command.Quote(dir))
		} else {
			c.Notef("The store is in %s. Stop the other replicas, and remove --postgres-dsn-file from planed serve.", filepath.Join(dir, datadir.FileStore))
		}
		return nil
	})
}

func printMigratedTableCounts(out *command.Text, r *storemove.Report) {
	out.Printf("%-14s %10s %10s\n", "TABLE", "SOURCE", "TARGET")
	for _, t := range r.Tables {
		if t.SourceRecords > 0 {
			out.Printf("%-14s %10d %10d\n", t.Table, t.SourceRecords, t.TargetRecords)
		}
	}
	out.Printf("All copied records match the source. The audit chain is valid up to entry %d.\n", r.AuditHead.Seq)
}
