package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/parsetime"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/store"
)

type pruneOptions struct {
	beforeSeqOrTime string
	exportedFile    string
}

func auditCommand() *command.Command {
	var prune pruneOptions
	return &command.Command{
		Name: "audit", Summary: "export the audit log and remove old entries",
		Sub: []*command.Command{
			{
				Name: "export", ArgsUsage: "FILE", Summary: "write all entries of the audit log to FILE", MinArgs: 1, MaxArgs: 1,
				Help: "FILE must not exist yet. It is created with mode 0600 and contains one JSON entry per line, like\n" +
					"the file written by serve --audit-sink. The hash chain is verified. If the store is damaged,\n" +
					"the newest entries that form a valid chain are exported.\n\n" +
					"A FILE that ends in .gz is compressed. Such a file can be written to the plane's disk even when\n" +
					"that is full, because the plane keeps space for it.",
				Flags: append(command.JSONFlags(false), dataFlag()),
				Run: func(ctx context.Context, c *command.Call) error {
					err := withMaintenance(c, func(_ string, _ datadir.PlaneConfig, m admin.Maintenance) error {
						return exportAndVerifyAudit(c, func(w io.Writer) error { return m.ExportAudit(ctx, w) })
					})
					if damage, ok := errors.AsType[*store.DamagedError](err); ok {
						return exportDamagedAudit(c, damage)
					}
					return err
				},
			},
			{
				Name: "prune", Summary: "remove old entries that were exported",
				Help: `This removes entries older than --before, provided that --exported contains all of them with a
valid hash chain. Use a file written by planed audit export or serve --audit-sink, and keep it.
The sink's rotated files count too, so keep those as well.

The log records the removal, and the rest of the chain can still be verified. Users who have
not verified the removed entries must run fleet audit verify --reset once, so ask them to
run fleet audit verify first. Afterwards, the first release of planed cannot open the
store, and its fleet cannot verify the log. The store's file does not shrink, but
the freed space is reused.`,
				Flags: append(command.JSONFlags(false), dataFlag(),
					command.String(&prune.beforeSeqOrTime, "before", "",
						"remove the entries before `SEQ|TIME`: an entry's number, a date (UTC), a date and time (this host's zone), or RFC 3339"),
					command.String(&prune.exportedFile, "exported", "", "`FILE` to which the entries were exported")),
				Run: func(ctx context.Context, c *command.Call) error { return pruneAudit(ctx, c, prune) },
			},
		},
	}
}

func pruneAudit(ctx context.Context, c *command.Call, opts pruneOptions) error {
	file := opts.exportedFile
	if file == "" || opts.beforeSeqOrTime == "" {
		return fault.Usagef("--before and --exported are required").WithHint("export the log first: planed audit export --data DIR FILE")
	}

	seq, want, err := parsePruneCutoff(opts.beforeSeqOrTime)
	if err != nil {
		return err
	}

	return withMaintenance(c, func(_ string, _ datadir.PlaneConfig, m admin.Maintenance) error {
		f, err := audit.OpenCopy(file)
		if err != nil {
			return fmt.Errorf("cannot read the exported audit log: %w", err)
		}
		defer f.Close()

		copied, err := audit.VerifyCopy(f, want)
		if err != nil {
			return fault.New(fault.Refused, "audit_broken", "%s is not a valid copy of the audit log: %s", file, err)
		}

		if copied.Last.Seq+1 < seq {
			return fault.New(fault.Refused, "audit_not_exported",
				"cannot remove unexported entries: export %s ends at entry %d, but must include all entries before %d", file, copied.Last.Seq, seq).
				WithHint("export the log again, or use a lower --before")
		}

		r, err := m.PruneAudit(ctx, copied.FirstSeq, copied.Last)
		return c.PrintResult(r, err, func() error {
			if r.RemovedCount == 0 {
				_, err := c.Stdout.Println("there is nothing to remove")
				return err
			}
			_, err := c.Stdout.Printf("removed %d audit entries; the log now begins with entry %d\n", r.RemovedCount, r.PrunedThrough.Seq+1)
			return err
		})
	})
}

// parsePruneCutoff parses --before, which is an entry number or a time. It returns the number (0 for a time) and a
// predicate that selects the audit entries to remove.
func parsePruneCutoff(s string) (seq uint64, want func(wire.AuditEntry) bool, err error) {
	if seq, err := strconv.ParseUint(s, 10, 63); err == nil && seq > 0 {
		return seq, func(e wire.AuditEntry) bool { return e.Seq < seq }, nil
	}

	for _, layout := range []string{time.RFC3339, time.DateOnly} {
		if at, err := time.Parse(layout, s); err == nil {
			return 0, func(e wire.AuditEntry) bool { return e.At.Before(at) }, nil
		}
	}

	if at, err := parsetime.Parse(s, time.Local); err == nil { // as fleet audit prints it
		return 0, func(e wire.AuditEntry) bool { return e.At.Before(at) }, nil
	}

	return 0, nil, fault.Usagef("--before must be an entry number, a date such as 2026-01-31, or a time such as 2026-01-31T00:00:00Z, not %q", s)
}
