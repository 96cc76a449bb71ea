package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/restoremark"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/restore"
	"fleet.example/fleet/planed/server"
	"fleet.example/fleet/planed/store"
)

// withMaintenance runs the maintenance task f. If planed is running, f works through its admin socket. Otherwise, f
// works directly on the store.
func withMaintenance(c *command.Call, f func(dir string, p datadir.PlaneConfig, m admin.Maintenance) error) error {
	dir, p, err := loadDataDirConfig(c)
	if err != nil {
		return err
	}

	client, err := dialIfRunning(dir)
	if err != nil {
		return err
	}
	if client != nil {
		return f(dir, p, client)
	}

	st, err := datadir.OpenStore(dir, true)
	if err != nil {
		return err
	}
	defer st.Close()
	return f(dir, p, server.OfflineAdmin{Dir: dir, Store: st})
}

func statusCommand() *command.Command {
	return &command.Command{
		Name: "status", Summary: "show the status of the running plane",
		Flags: append(command.JSONFlags(false), dataFlag()),
		Run: func(ctx context.Context, c *command.Call) error {
			dir, p, err := loadDataDirConfig(c)
			if err != nil {
				return err
			}

			client, err := dialIfRunning(dir)
			if err != nil {
				return err
			}
			if client == nil {
				return fault.New(fault.Unreachable, "not_running", "the plane %s is not running", p.URL).
					WithHint("start it with planed serve --data %s\nif you have already started it, check its log: it may be waiting for its store or for planed migrate", command.Quote(dir))
			}

			ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
			defer cancel()

			s, err := client.Status(ctx)
			if closed := restoremark.ForDataDir(dir).CheckKeyAdmitted(""); closed != nil {
				c.Notef("planed: warning: %s\n%s", closed, command.Paragraph{Text: wire.RestoredHint})
			}

			return c.PrintResult(s, err, func() error { return printStatus(c.Stdout, s) })
		},
	}
}

func printStatus(out *command.Text, s admin.Status) error {
	w, flush := out.Buffered()
	line := func(k, format string, args ...any) { w.Printf("%-12s %s\n", k, fmt.Sprintf(format, args...)) }
	stored := line
	if s.StoreUnreadable {
		stored = func(k, _ string, _ ...any) { line(k, "unknown") }
	}

	line("url", "%s", s.URL)
	line("version", "%s, pid %d, since %s", s.Version, s.PID, s.StartedAt.DisplayLocal())
	if s.CAPin != "" {
		line("ca_pin", "%s", s.CAPin)
	}

	stored("machines", "%d, and %d deleted", s.Machines, s.MachineTombstones)
	stored("principals", "users: %d, tokens: %d", s.Persons, s.Tokens)
	line("interval", "%gs, minimum %gs", s.CheckInIntervalS, s.CheckInMinGapS)
	if s.TestIntervalFloorS > 0 {
		line("test_floor", "%gs: for test labs only", s.TestIntervalFloorS)
	}

	line("connections", "%d open, at most %d stay open between requests", s.Connections, s.MaxKeepConnections)
	stored("store", "%.1f MiB, %d operations waiting", float64(s.StoreBytes)/(1<<20), s.StoreQueuedOps)
	if g := s.Gate; g != nil {
		words := fmt.Sprintf("version %d", g.TargetVersion)
		if g.RetiringVersion != 0 {
			words += fmt.Sprintf(", version %d is retiring", g.RetiringVersion)
		}
		if g.RotationStep != "" {
			words += ", rotation: " + g.RotationStep
		}

		line("gate", "%s", words)
		if g.Problem != "" {
			line("gate_problem", "%s", g.Problem)
		}
		if g.RefusedSince != nil {
			line("gate_refused", "%d requests since %s; machines with the wrong gate token appear absent", g.RefusedRequests, g.RefusedSince.DisplayLocal())
		}
	}

	if s.StoreWriteError != "" {
		line("store_error", "%s", s.StoreWriteError)
	}
	if s.StoreRolledBack {
		line("rollback", "the store has lost entries, and older orders are held; see planed help recover-rollback")
	}

	stored("audit", "entry %d, %s", s.AuditHead.Seq, s.AuditHead.Hash)
	stored("audit_log", "%d entries, %.1f MiB", s.AuditEntries, float64(s.AuditBytes)/(1<<20))
	for _, e := range s.Expiring {
		line("expiry", "%s", e.Summary())
	}

	for _, d := range s.Destinations {
		line("destination", "%s", describeDestination(d))
	}
	if s.NotifyError != "" {
		line("notify", "the --notify program failed: %s", s.NotifyError)
	}
	if s.AuditSinkError != "" {
		line("audit_sink", "%s", s.AuditSinkError)
	}

	for _, r := range s.Replicas {
		name, accepts := r.Name, ""
		if r.Self {
			name += " (this one)"
		}
		for _, kind := range slices.Sorted(maps.Keys(r.AcceptsVersions)) {
			accepts += fmt.Sprintf(", %s %v", kind, r.AcceptsVersions[kind])
		}
		line("replica", "%s: %s, version %s%s, reported %s", name, r.State, r.Version, accepts, r.ReportedAt.DisplayLocal())
		for _, words := range r.WaitingFor {
			line("", "  waits for %s", words)
		}
	}

	for _, words := range admin.SettingDifferences(s.Replicas) {
		line("differs", "%s", words)
	}

	return flush()
}

func describeDestination(d admin.Destination) string {
	if d.For == "" {
		return "everything: " + d.Recipient
	}

	text := d.For + ": " + d.Recipient
	if d.Machines != nil {
		text += ", " + phrase.CountWithNoun(*d.Machines, "machine", "machines")
	}
	if d.Error != "" {
		text += "; the last delivery failed: " + d.Error
	}
	return text
}

func checkStoreCommand() *command.Command {
	return &command.Command{
		Name: "check", Summary: "verify the store and the audit chain",
		Flags: append(command.JSONFlags(false), dataFlag()),
		Run: func(ctx context.Context, c *command.Call) error {
			err := withMaintenance(c, func(_ string, _ datadir.PlaneConfig, m admin.Maintenance) error {
				r, err := m.CheckStore(ctx)
				if err != nil {
					return err
				}

				if c.WantsJSON() {
					if err := c.PrintJSON(r); err != nil {
						return err
					}
				} else {
					for _, p := range r.Problems {
						c.Stdout.Println(p)
					}
				}

				if !r.OK {
					return fault.New(fault.Failure, "inconsistent", "the store is inconsistent").
						WithHint("stop the plane and restore a backup")
				}
				if !c.WantsJSON() {
					c.Notef("the store and the audit chain are consistent")
				}

				return nil
			})

			if damage, ok := errors.AsType[*store.DamagedError](err); ok {
				return reportDamagedStore(c, damage)
			}

			return err
		},
	}
}

// createNewFileAtomically creates a file with mode 0600, and never replaces an existing one. write() fills and verifies a
// temporary file, which then gets the final name. The "does" argument describes the task in error messages, for
// example "write the backup".
func createNewFileAtomically(path, does string, write func(f *os.File) error) error {
	if _, err := os.Lstat(path); err == nil {
		return fault.New(fault.Refused, wire.CodeConflict, "cannot %s: %s already exists and is never overwritten", does, path)
	}

	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*") // CreateTemp uses mode 0600
	if err != nil {
		return fmt.Errorf("cannot %s: %w", does, err)
	}
	defer os.Remove(f.Name())
	defer f.Close()

	err = write(f)
	if err == nil {
		err = f.Sync()
	}
	if err == nil {
		err = durable.RenameNoReplace(f.Name(), path)
	}
	if err == nil {
		err = durable.SyncDir(filepath.Dir(path))
	}
	if err != nil {
		return fmt.Errorf("cannot %s: %w", does, err)
	}

	return nil
}

type restoreOptions struct {
	backupFile          string
	replayAuditFile     string
	databaseLost        bool
	acceptLostDeletions bool
	acceptOtherRoot     bool
}

func restoreCommand() *command.Command {
	var opts restoreOptions
	return &command.Command{
		Name: "restore", ArgsUsage: "FILE", Summary: "replace the plane's store with a backup", MinArgs: 1, MaxArgs: 1, Positional: []*string{&opts.backupFile},
		Help: `Stop the plane first. Before anything changes, FILE is verified, as is FILE.sha256 if it
exists. All sessions and invitations become invalid, and machines waiting for approval
must request it again.

A backup does not contain later changes, so deleted machines, deleted tokens and locked users
could regain access. --replay-audit reapplies those changes from a copy of the audit log:
the file written by serve --audit-sink, or the output of fleet audit --jsonl. It also lists
the machines that cannot reconnect on their own and the rotations that the restore undoes,
and requests those rotations again where possible. If you have no such copy, accept the risk
with --accept-lost-deletions.

On a new host, first copy over the saved files from the data directory. The restore fails if
the machines in the backup do not trust that directory's root certificate.

The previous store is kept in the data directory as ` + restore.FormerFile + `.

A PostgreSQL plane is also restored to a file. Stop all replicas first. Afterwards, move the
store to a new database with planed migrate.`,
		Flags: append(command.JSONFlags(false), requiredDataFlag(),
			command.String(&opts.replayAuditFile, "replay-audit", "",
				"read a copy of the audit log from `FILE`, and apply the deletions, locks and cancellations made since the backup"),
			databaseLostFlag(&opts.databaseLost),
			command.Bool(&opts.acceptOtherRoot, "accept-other-root", "restore even if the machines do not trust the root in the data directory"),
			command.Bool(&opts.acceptLostDeletions, "accept-lost-deletions", "restore without a copy of the audit log")),
		Run: func(ctx context.Context, c *command.Call) error {
			dir, err := dataDir(c)
			if err != nil {
				return err
			}

			o := restore.Options{Dir: dir, BackupFile: opts.backupFile, AuditFile: opts.replayAuditFile, SkipReplay: opts.acceptLostDeletions,
				AcceptLostDatabase: opts.databaseLost, AcceptOtherRoot: opts.acceptOtherRoot, Now: time.Now}
			if isServerBackup(opts.backupFile) {
				return fault.Usagef("%s is the backup of a whole server", opts.backupFile).
					WithHint("%s", command.Quote("sudo", "planed", "setup", "--restore", opts.backupFile))
			}
			if (o.AuditFile == "") != o.SkipReplay {
				return fault.Usagef("use either --replay-audit FILE or --accept-lost-deletions").
					WithHint("the backup does not contain the deletions and locks made after it; see planed help restore")
			}

			if _, err := datadir.LoadPlaneConfigWithHint(dir); err != nil {
				return fault.Of(err).WithHint("%s", restore.MissingFilesHint(dir))
			}

			r, err := restore.Run(ctx, o)
			return c.PrintResult(r, err, func() error { return printRestoreAndNextSteps(c.Stdout, r) })
		},
	}
}

func printRestoreAndNextSteps(out *command.Text, r *restore.Report) error {
	w, flush := out.Buffered()
	line := func(k, format string, args ...any) { w.Printf("%-12s %s\n", k, fmt.Sprintf(format, args...)) }
	printRestoreReport(r, line)
	line("next", "start the plane; users must log in again and run fleet audit verify --reset once")
	return flush()
}

func printRestoreReport(r *restore.Report, line func(subject, format string, args ...any)) {
	age := "made at an unknown time"
	if r.BackupAgeS != nil {
		age = "made " + r.BackupAt.DisplayLocal()
		if *r.BackupAgeS >= 0 { // a negative age means that the clock was set back
			age += fmt.Sprintf(", %s ago", time.Duration(*r.BackupAgeS*float64(time.Second)).Round(time.Second))
		}
	}
	line("backup", "%s, audit entry %d", age, r.BackupAuditHead.Seq)
	printLostAndReplayed(r, line)
}

// printLostAndReplayed prints the part of a report that a restore shares with the recovery from a rollback.
func printLostAndReplayed(r *restore.Report, line func(subject, format string, args ...any)) {
	line("invalidated", "%d sessions, %d invitations, %d waiting machines", r.VoidedSessions, r.VoidedInvitations, r.VoidedEnrollments)
	line("unknown", "all tokens that are newer than the backup, including the join tokens of images and admissions")
	if r.AcceptedOtherRoot {
		line("root", "the machines do not trust the root in the data directory; install each of them again")
	}
	if r.VoidedOrders > 0 {
		line("cancelled", "%d orders, because they may have run since the backup was made; run fleet to see what is left to do", r.VoidedOrders)
	}

	if p := r.Replayed; p == nil {
		line("replayed", "nothing, so machines and tokens that were deleted after the backup work again, and users who were locked after it are unlocked")
		line("undone", "any rotation after the backup; if a credential, gate token or root had leaked, it is valid again, so repeat its fleet rotate")
	} else {
		line("replayed", "%d audit entries, up to entry %d of %s", p.Entries, p.UntilEntry.Seq, p.LastEntryAt.DisplayLocal())
		for _, part := range []struct {
			name  string
			words []string
		}{{"deleted", p.DeletedMachines}, {"locked", p.LockedPersons}, {"removed", p.RemovedPersons}, {"key", p.RemovedKeys}, {"token", p.DeletedTokens}} {
			for _, word := range part.words {
				line(part.name, "%s", word)
			}
		}

		for _, l := range p.LostMachines {
			line("lost", "%s %s: %s; if this machine has not reconnected after ten minutes, install it again (delete it first if fleet ls lists it)",
				l.Machine, l.Name, l.Why)
		}

		for _, words := range describeLostOrders(p.UnfinishedOrders) {
			line("lost order", "%s", words)
		}

		for _, u := range p.UndoneRotations {
			line("undone", "%s", describeUndoneRotation(u))
		}

		for _, n := range p.NotApplied {
			line("not applied", "entry %d, %s of %s: %s", n.Seq, n.Action, n.Subject, n.Why)
		}
	}

	if r.FormerStorePath != "" {
		line("previous", "%s", r.FormerStorePath)
	}

	switch r.DatabaseOutcome {
	case restore.DatabaseRetired:
		line("database", "the old data stays in PostgreSQL, but replicas will no longer use it")
	case restore.DatabaseUnusable:
		line("database", "unavailable; if it comes back, drop it before you start a replica")
	}

	if r.DatabaseOutcome != "" {
		line("next", "the store is now a file; to run replicas, move the store to a new database with planed migrate --from")
	}
}

func describeUndoneRotation(u restore.UndoneRotation) string {
	switch u.Kind {
	case wire.MaterialGate:
		return "gate token: unless its file has the latest token, a retired one is valid again, and the plane starts a new rotation"
	case wire.MaterialURL:
		return "URL: if the data directory is as old as the backup, the retired URL is in use again; repeat fleet rotate url"
	case wire.MaterialTrust:
		return "root: if the data directory is as old as the backup, the retired root is in use again; repeat planed ca new-root and fleet rotate ca"
	}

	words := u.Machine + " " + u.MachineName + ": its old credential is valid again; "
	switch {
	case !u.RedoRequested:
		return words + "it was a suspected clone, so shut down the copy, then run fleet rotate " + u.Machine
	case u.NewCredentialKind != "":
		return words + "a rotation to " + u.NewCredentialKind + " is requested"
	}

	return words + "a rotation is requested"
}

type recoverOwnerOptions struct {
	owner           string
	lockOtherOwners bool
}

func recoverOwnerCommand() *command.Command {
	var opts recoverOwnerOptions
	return &command.Command{
		Name: "recover-owner", Summary: "invite an owner when all owners have lost their keys",
		Help: "The invitation is written to owner.invite in the data directory, with mode 0600. It works\n" +
			"once and expires after seven days. The audit log records it.\n\n" +
			"The existing keys and the other owners stay. If any of them may be compromised, add --lock-others.",
		Flags: append(command.JSONFlags(false), dataFlag(),
			command.String(&opts.owner, "owner", "", "`NAME` of the owner (default: the one given to planed init)"),
			command.Bool(&opts.lockOtherOwners, "lock-others", "lock all other owners, and remove the invited owner's old keys, sessions and tokens")),
		Run: func(ctx context.Context, c *command.Call) error {
			return withMaintenance(c, func(_ string, p datadir.PlaneConfig, m admin.Maintenance) error {
				owner := opts.owner
				if owner == "" {
					owner = p.FirstOwner
				}

				if err := wire.CheckName(owner); err != nil {
					return fault.Usagef("--owner: %s", err)
				}

				alone := opts.lockOtherOwners
				r, err := m.InviteRecoveryOwner(ctx, owner, alone)
				if err == nil && alone && !r.InvitedAlone {
					return fault.New(fault.Refused, wire.CodeConflict, "no users were locked: the running planed is too old for --lock-others").
						WithHint("restart planed, and run this command again")
				}

				return c.PrintResult(r, err, func() error {
					c.Stdout.Println(r.InviteFile)
					c.Notef("Log in: fleet login %s --ca-pin %s --invite-file %s", command.Quote(p.URL), p.CAPin, command.Quote(r.InviteFile))
					c.Notef("%s", otherPinNote)
					if alone {
						c.Notef("The previous keys, logins and tokens of %s have been revoked. Create a new token for each job that used one of them: fleet token add", r.Owner)
					}

					for _, k := range r.RemainingKeys {
						c.Notef("This key can still log in as %s: %s, added at %s", r.Owner, k.Fingerprint, k.AddedAt.DisplayLocal())
					}

					if len(r.OtherOwners) > 0 {
						c.Notef("Other owners: %s", strings.Join(r.OtherOwners, ", "))
					}
					if len(r.RemainingKeys)+len(r.OtherOwners) > 0 {
						c.Notef("If any of these keys or owners may be compromised, run this command again with --lock-others.")
					}

					return nil
				})
			})
		},
	}
}

var _ admin.Service = (*server.Server)(nil)
