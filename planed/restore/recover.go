package restore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"sort"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/rollback"
	"fleet.example/fleet/planed/store"
)

// RecoverySource says where RecoverRollback finds the lost changes. The zero value selects the logs that the audit sink has
// set aside.
type RecoverySource struct {
	AuditLog     io.Reader // a copy of the audit log, or nil
	AuditLogName string    // for errors
	SkipReplay   bool      // replay nothing
}

const (
	// maxLostEntries limits the entries that RecoverRollback holds in memory.
	maxLostEntries = 1_000_000
	// logPage is how many entries RecoverRollback reads between two requests to the store.
	logPage = 1000
)

// RecoverRollback resolves a rollback of the store, which may be in use. It changes nothing until it has verified the whole log. It
// clears the rollback last, so it can be repeated after an interruption. After that, it still accepts a more complete log.
func RecoverRollback(ctx context.Context, st store.Store, from RecoverySource, now time.Time) (*Report, error) {
	timeline, err := st.Timeline(ctx)
	if err != nil {
		return nil, err
	}
	if timeline.UnresolvedRollback == nil {
		return replayRemaining(ctx, st, from, timeline, now)
	}

	report := &Report{Schema: Schema, HighestLostEntry: timeline.UnresolvedRollback.HighestLostEntry}
	if !from.SkipReplay {
		lost, err := from.lostEntries(ctx, st, timeline.UnresolvedRollback.SetAsideLogs)
		if err != nil {
			return nil, err
		}
		if err := replayOnLiveStore(ctx, st, lost, 0, report, now); err != nil {
			return nil, err
		}
	}

	if err := skipLostVersions(ctx, st, now); err != nil {
		return nil, err
	}

	voided, err := st.ResolveRollback(ctx, timeline.EpochMilli, actor, now)
	if errors.Is(err, store.ErrChanged) {
		return nil, fault.New(fault.Refused, wire.CodeConflict, "the store was rolled back again").WithHint("run this command again")
	}

	report.setVoided(voided)
	return report, err
}

var errNoRollback = fault.New(fault.Refused, wire.CodeConflict, "the plane has no unresolved rollback").
	WithHint("if you rolled the store back, run fleet overview on a workstation that made a change shortly before, so that the plane notices")

// replayRemaining replays the lost entries that a finished recovery did not have. It cancels no order and invalidates no login.
func replayRemaining(ctx context.Context, st store.Store, from RecoverySource, timeline store.Timeline, now time.Time) (*Report, error) {
	if from.AuditLog == nil || timeline.EpochMilli == 0 {
		return nil, errNoRollback
	}

	lost, err := readLostEntries(ctx, st, from.AuditLog, from.AuditLogName)
	if err != nil {
		return nil, err
	}

	later, err := changesSinceRollback(ctx, st, lost)
	if err != nil {
		return nil, err
	}
	if !later[changeKey{"plane.recover", "plane"}] {
		return nil, errNoRollback
	}

	done := slices.IndexFunc(lost, func(e wire.AuditEntry) bool { return audit.HeadAt(e) == timeline.LastReplayedEntry }) + 1
	last := lost[len(lost)-1]
	if last.Seq <= timeline.LastReplayedEntry.Seq {
		return nil, fault.New(fault.Refused, wire.CodeConflict,
			"the plane has no unresolved rollback, and has already replayed up to entry %d", timeline.LastReplayedEntry.Seq)
	}

	report := &Report{Schema: Schema, HighestLostEntry: last.Seq, ReplayOnly: true}
	return report, replayOnLiveStore(ctx, st, lost, done, report, now)
}

// lostEntries returns at least one entry. It reads the preserved logs that are on this host, unless from.AuditLog is set.
func (from RecoverySource) lostEntries(ctx context.Context, st rollback.Log, preserved []string) ([]wire.AuditEntry, error) {
	if from.AuditLog != nil {
		return readLostEntries(ctx, st, from.AuditLog, from.AuditLogName)
	}

	var all []wire.AuditEntry
	seen := map[string]bool{} // replicas on one host have copies of the same entries
	for _, path := range preserved {
		file, err := audit.OpenCopy(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("cannot read the audit log: %w", err)
		}

		lost, err := readLostEntries(ctx, st, file, path)
		file.Close()
		if err != nil {
			return nil, err
		}

		for _, e := range lost {
			if !seen[e.Hash] {
				seen[e.Hash] = true
				all = append(all, e)
			}
		}
	}

	if len(all) == 0 {
		return nil, fault.New(fault.Refused, wire.CodeNotFound, "this host has no audit log from before the rollback").
			WithHint("name a copy with --replay-audit FILE; if none survived, use --accept-lost-deletions")
	}

	return all, nil
}

// readLostEntries returns the entries of a log that follow the last entry that it shares with the store.
func readLostEntries(ctx context.Context, st rollback.Log, log io.Reader, name string) ([]wire.AuditEntry, error) {
	var storeErr error
	contains := func(head wire.AuditHead) bool {
		contained, err := rollback.LogContains(ctx, st, head)
		if storeErr == nil {
			storeErr = err
		}
		return contained
	}

	var tail []wire.AuditEntry
	_, err := audit.VerifyCopy(log, func(e wire.AuditEntry) bool {
		if len(tail) == logPage && contains(audit.HeadAt(tail[logPage-1])) {
			tail = tail[:0]
		}
		tail = append(tail, e)
		return len(tail) <= maxLostEntries
	})

	tail = tail[sort.Search(len(tail), func(i int) bool { return !contains(audit.HeadAt(tail[i])) }):]
	switch {
	case err != nil:
	case len(tail) == 0:
		err = errors.New("it contains none of the lost entries")
	case len(tail) > maxLostEntries-logPage:
		err = fmt.Errorf("it differs from the store in more than %d entries", maxLostEntries-logPage)
	case tail[0].Seq == 1 || !contains(wire.AuditHead{Seq: tail[0].Seq - 1, Hash: tail[0].PrevHash}):
		err = errors.New("it belongs to another plane, or begins after the first lost entry")
	}

	if storeErr != nil {
		return nil, storeErr
	}
	if err != nil {
		return nil, auditLogError(name, err)
	}

	return tail, nil
}

// overriddenBy maps an action to the later action that its replay must not undo. Names are unique, so a later token or user with
// the same name proves that the deleted one is gone.
var overriddenBy = map[string]string{"person.unlock": "person.lock", "person.role": "person.role", "machine.transfer": "machine.transfer",
	"token.delete": "token.create", "person.remove": "person.create"}

// changeKey identifies the audit entries with one action and subject.
type changeKey struct{ action, subject string }

// subjectWithOrderID tells a machine's orders apart. Their entries all have the machine as their subject.
func subjectWithOrderID(e wire.AuditEntry) string {
	if strings.HasPrefix(e.Action, "order.") {
		return e.Subject + "/" + e.Detail["order"]
	}
	return e.Subject
}

// replayOnLiveStore replays the lost entries, except for the first "done" of them.
func replayOnLiveStore(ctx context.Context, st store.Store, lost []wire.AuditEntry, done int, r *Report, now time.Time) error {
	r.BackupAuditHead = wire.AuditHead{Seq: lost[0].Seq - 1, Hash: lost[0].PrevHash}
	later, err := changesSinceRollback(ctx, st, lost)
	if err != nil {
		return err
	}

	p := newReplay(st, r)
	for _, e := range lost[done:] {
		if !later[changeKey{"order.submit", subjectWithOrderID(e)}] { // otherwise the ID may belong to a newer order
			if err := repeatCancellation(ctx, st, e); err != nil {
				return fmt.Errorf("cannot replay audit entry %d: %w", e.Seq, err)
			}
		}
		if later[changeKey{overriddenBy[e.Action], e.Subject}] {
			p.reportNotApplied(e, "it would undo a change that was made after the rollback")
		} else if err := p.apply(ctx, e); err != nil {
			return fmt.Errorf("cannot replay audit entry %d: %w", e.Seq, err)
		}
	}

	wasResubmitted := func(subject string, _ *UnfinishedOrder) bool { return later[changeKey{"order.submit", subject}] }
	maps.DeleteFunc(p.unfinishedOrders, wasResubmitted)

	last := lost[len(lost)-1]
	r.Replayed.Entries = len(lost) - done
	r.Replayed.UntilEntry = audit.HeadAt(last)
	r.Replayed.LastEntryAt = new(wire.Time(last.At))
	if err := p.finish(ctx, now); err != nil {
		return err
	}

	return st.SetLastReplayedEntry(ctx, audit.HeadAt(last))
}

// repeatCancellation cancels an order if the entry says that a user had cancelled or replaced it. Otherwise fleet would offer
// to retry it. An order that was stopped while it ran must remain open to the machine's result.
func repeatCancellation(ctx context.Context, st store.Orders, e wire.AuditEntry) error {
	code := e.Detail["code"]
	isUsersDecision := code == "" || code == wire.OrderStopped
	wasCancelled := e.Detail["state"] == wire.OrderCancelled && isUsersDecision
	isUnwanted := wasCancelled || code == wire.OrderReplaced
	if e.Action != "order.end" || !isUnwanted {
		return nil
	}

	by := machine.Requester{AuditActor: e.Actor, HasOwnerRole: true}
	o, err := st.CancelOrder(ctx, strings.TrimPrefix(e.Subject, "machine:"), e.Detail["order"], code, by, e.At.Time)
	if errors.Is(err, store.ErrNotFound) || errors.Is(err, order.ErrStarted) || errors.Is(err, order.ErrEnded) {
		return nil
	}
	// A restore, or a recovery from a shorter log, may have voided it first. A dismissal would also cover a retry's failure.
	if err == nil && o.IsVoidedByRestore() && !o.Extra.RetriedInLaterRound {
		_, err = st.DismissFailedOrders(ctx, wire.Dismissal{Submitter: o.Submitter, BatchID: o.BatchOrID(), MachineID: o.Machine}, by, e.At.Time)
	}
	return err
}

// changesSinceRollback returns the changes that were made after the rollback. It leaves out those of an earlier replay,
// which have the time of their lost entry.
func changesSinceRollback(ctx context.Context, st rollback.Log, lost []wire.AuditEntry) (map[changeKey]bool, error) {
	type timedChange struct {
		changeKey
		at int64
	}

	timed := func(e wire.AuditEntry) timedChange {
		return timedChange{changeKey{e.Action, subjectWithOrderID(e)}, e.At.UnixMilli()}
	}

	wasLost := map[timedChange]bool{}
	for _, e := range lost {
		wasLost[timed(e)] = true
	}

	seq := lost[0].Seq - 1
	changes := map[changeKey]bool{}
	for {
		page, err := st.Audit(ctx, store.AuditFilter{AfterSeq: seq, Limit: logPage})
		for _, e := range page.Entries {
			if !wasLost[timed(e)] {
				changes[changeKey{e.Action, subjectWithOrderID(e)}] = true
			}
			seq = e.Seq
		}
		if err != nil || len(page.Entries) < logPage {
			return changes, err
		}
	}
}
