package bolt

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
)

// Stats implements store.Maintenance.
func (s *Store) Stats() store.Stats {
	st := store.Stats{Machines: s.CountMachines(), Tombstones: int(s.tombstoneCount.Load()), QueuedWrites: len(s.writeQueue),
		AuditEntries: s.auditEntries.Load(), AuditBytes: max(0, s.auditBytes.Load())}
	s.db.View(func(t *bbolt.Tx) error {
		st.SizeBytes, st.Persons, st.Tokens = t.Size(), t.Bucket(bucketPerson).Stats().KeyN, t.Bucket(bucketToken).Stats().KeyN
		return nil
	})
	s.status.Lock()
	st.WriteError, st.LastFlush = cmp.Or(s.status.writeError, s.status.reserveError), s.status.lastFlush
	s.status.Unlock()
	return st
}

// Backup writes one consistent copy of the file.
func (s *Store) Backup(ctx context.Context, w io.Writer) error {
	if err := s.Flush(ctx); err != nil {
		return err
	}
	return s.db.View(func(t *bbolt.Tx) error {
		_, err := t.WriteTo(w)
		return err
	})
}

// maxProblems is how many problems Verify describes. Further problems are only counted.
const maxProblems = 100

// Verify checks the consistency of the whole file and returns the problems found. Page validation runs in the
// writer goroutine so that the file cannot change meanwhile. With 100,000 machines, this blocks writes for
// several seconds. Checks that modify no row are unaffected.
func (s *Store) Verify(ctx context.Context) ([]string, error) {
	var problems []string
	more := 0
	say := func(format string, args ...any) {
		if len(problems) == maxProblems {
			more++
			return
		}
		problems = append(problems, fmt.Sprintf(format, args...))
	}

	var unreadable error
	checkPages := func(*tx) error {
		problems, more = nil, 0
		// bbolt's own consistency check finds the same faults, but needs far more memory for each page.
		var pages pageCheck
		if unreadable = pages.validateOpenDB(s.db); unreadable != nil {
			return nil
		}

		for id := 2; id < len(pages.usedPages); id++ { // the first two pages are the meta pages
			if !pages.usedPages[id] {
				say("file: page %d is neither used nor free", id)
			}
		}

		return nil
	}

	if s.db.IsReadOnly() {
		checkPages(nil)
	} else if err := s.submitToWriter(ctx, checkPages); err != nil { // the file must not change during validation
		return nil, err
	}

	if unreadable != nil {
		return []string{unreadable.Error()}, nil
	}

	err := s.db.View(func(t *bbolt.Tx) error {
		head, err := prunedHead(t)
		if err != nil {
			return err
		}

		err = t.Bucket(bucketAudit).ForEach(func(k, v []byte) error {
			if err := ctx.Err(); err != nil {
				return err
			}

			e, err := kvstore.DecodeAuditEntry(v)
			if err != nil {
				say("audit: %s", err)
				return nil
			}

			next, err := audit.VerifyNext(head, e)
			if err != nil {
				say("%s", err)
				next = audit.HeadAt(e)
			}

			head = next
			return nil
		})
		if err != nil {
			return err
		}

		if err := kvstore.VerifyOrders(ctx, s.reader(t), say); err != nil {
			return err
		}

		return verifyMachines(ctx, t, say)
	})

	if more > 0 {
		problems = append(problems, fmt.Sprintf("and %d more problems", more))
	}

	return problems, err
}

func verifyMachines(ctx context.Context, t *bbolt.Tx, say func(string, ...any)) error {
	indexes := slotSet{}
	installed := 0
	err := t.Bucket(bucketMachine).ForEach(func(k, v []byte) error {
		if err := ctx.Err(); err != nil {
			return err
		}

		id := string(k)
		r, index, err := kvstore.DecodeMachine(id, v)
		if err != nil {
			say("machine: %s", err)
			return nil
		}

		if indexes.has(index) {
			say("machine %s shares index %d with another machine", id, index)
		}

		indexes.add(index)
		if r.Credential.CurrentSecret.IsZero() {
			say("machine %s has no credential", id)
		}
		if r.Deleted != nil {
			return nil
		}

		installed++
		if got := t.Bucket(bucketInstallation).Get([]byte(r.InstallationDigest.Hex())); string(got) != id {
			say("the index entry for the installation ID of machine %s is missing or points to another machine", id)
		}

		return nil
	})
	if err != nil {
		return err
	}

	if n := t.Bucket(bucketInstallation).Stats().KeyN; n != installed {
		say("the store has %d installation IDs for %d machines", n, installed)
	}

	return nil
}

// pruneExpired removes expired sessions, invitations, tokens and logs, and tombstones whose credential
// has not been presented for a long time.
func (s *Store) pruneExpired(ctx context.Context, now time.Time) {
	if !s.opts.ClockJumpGuard.CheckClockTrusted(now) {
		return
	}

	s.submitWithTimeout(ctx, func(t *tx) error { // ignore the error: Stats shows it, and prune runs again in an hour
		gone, err := s.expiredTombstones(t, now)
		if err != nil {
			return err
		}
		for _, id := range gone {
			t.del(bucketMachine, []byte(id))
			// Leave the row's index unused until the store is reopened, because an in-flight check-in could still
			// write its timestamp at that index.
			t.afterCommit = append(t.afterCommit, func() { s.evictRow(id); s.tombstoneCount.Add(-1) })
		}
		return nil
	})

	s.enrollments.expire(now)
	s.DeleteExpired(ctx, now)
}

// expiredTombstones returns the tombstones that are old enough to drop. It finds the candidates in memory,
// because reading all rows would hold up the writer.
func (s *Store) expiredTombstones(t *tx, now time.Time) (gone []string, err error) {
	old := func(at time.Time) bool { return now.Sub(at) > s.opts.TombstoneTTL }
	var silent []string
	for i := 0; i < numShards && s.tombstoneCount.Load() > 0; i++ {
		sh := &s.shards[i]
		sh.mu.Lock()
		for k, at := range sh.positionByKey {
			if h := &sh.slabs[at/rowsPerSlab][at%rowsPerSlab]; h.Credential.Deleted && old(s.lastCheckIn(h.slot)) {
				silent = append(silent, idOf(k))
			}
		}
		sh.mu.Unlock()
	}

	for _, id := range silent {
		r, _, err := kvstore.DecodeMachine(id, t.Bucket(bucketMachine).Get([]byte(id)))
		if err != nil {
			return nil, err
		}
		if old(r.Deleted.At) {
			gone = append(gone, id)
		}
	}

	return gone, nil
}
