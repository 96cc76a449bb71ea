package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/restore"
)

type rollbackOptions struct {
	replayAuditFile     string
	acceptLostDeletions bool
}

func recoverRollbackCommand() *command.Command {
	var opts rollbackOptions
	return &command.Command{
		Name: "recover-rollback", Summary: "resume after the store went back in time",
		Help: `A snapshot rollback, a failover to a lagging standby or pg_restore turns the store into an
unannounced backup: deleted machines and tokens, locked users and retired credentials work
again. When the plane notices, it holds the existing orders until you run this command.

As planed restore does, this replays the lost removals, locks and cancellations from a copy of
the audit log, and requests undone rotations again. By default, it uses the file that
serve --audit-sink set aside on this host.

It then cancels the held orders, lists the lost, unfinished orders, and invalidates all
sessions and invitations. The plane can keep running. If you find a more complete log later, run
the command again with --replay-audit.`,
		Flags: append(command.JSONFlags(false), dataFlag(),
			command.String(&opts.replayAuditFile, "replay-audit", "", "read the audit log from before the rollback from `FILE`"),
			command.Bool(&opts.acceptLostDeletions, "accept-lost-deletions", "recover without a copy of the audit log")),
		Run: func(ctx context.Context, c *command.Call) error { return runRecoverRollback(ctx, c, opts) },
	}
}

func runRecoverRollback(ctx context.Context, c *command.Call, opts rollbackOptions) error {
	recovery := restore.RecoverySource{AuditLogName: opts.replayAuditFile, SkipReplay: opts.acceptLostDeletions}
	if opts.replayAuditFile != "" {
		if opts.acceptLostDeletions {
			return fault.Usagef("cannot use --replay-audit with --accept-lost-deletions")
		}
		file, err := audit.OpenCopy(opts.replayAuditFile)
		if err != nil {
			return fmt.Errorf("cannot read the audit log: %w", err)
		}
		defer file.Close()
		recovery.AuditLog = file
	}

	return withMaintenance(c, func(_ string, _ datadir.PlaneConfig, m admin.Maintenance) error {
		report, err := m.RecoverRollback(ctx, recovery)
		return c.PrintResult(report, err, func() error { return printRollbackRecovery(c.Stdout, report) })
	})
}

func printRollbackRecovery(out *command.Text, r *restore.Report) error {
	w, flush := out.Buffered()
	line := func(subject, format string, args ...any) {
		w.Printf("%-12s %s\n", subject, fmt.Sprintf(format, args...))
	}
	line("backup", "the state that the store returned to; the lost audit log reached at least entry %d", r.HighestLostEntry)
	printLostAndReplayed(r, line)
	if r.Replayed != nil && r.Replayed.UntilEntry.Seq < r.HighestLostEntry {
		line("incomplete", "the log ends before entry %d; run this command again with --replay-audit and a complete copy, or repeat any later removals, locks and rotations", r.HighestLostEntry)
	}

	if !r.ReplayOnly {
		line("next", "users must log in again and run fleet audit verify --reset once")
	}

	return flush()
}

// describeLostOrders returns a line for each batch. Machines that may have run it get a separate line.
func describeLostOrders(orders []restore.UnfinishedOrder) (lines []string) {
	type group struct{ batch, submitter, advice string }
	machines := map[group][]string{}
	for _, o := range orders {
		g := group{o.Batch, o.Submitter, "it was still waiting at the end of the log; submit it again if it is needed"}
		if o.Claimed {
			g.advice = "it may have run, so check before you submit it again"
		}
		machines[g] = append(machines[g], cmp.Or(o.MachineName, o.Machine))
	}

	for g, names := range machines {
		slices.Sort(names)
		lines = append(lines, fmt.Sprintf("%s by %s, for %s: %s", g.batch, g.submitter, strings.Join(names, ", "), g.advice))
	}

	slices.Sort(lines)
	return lines
}
