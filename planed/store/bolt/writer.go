package bolt

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/ledger"
)

const (
	gatherFor = 2 * time.Millisecond
	gatherMax = 256
	queueMax  = 1024
	// waitFor is how long a request waits for its commit. Without this timeout, a hung disk would fill all of
	// the server's request slots, and the plane could no longer answer plain check-ins.
	waitFor = 10 * time.Second
)

// op is one durable operation. Its run function must validate the request before it writes anything.
type op struct {
	run  func(t *tx) error
	done chan error
}

// tx is a write transaction that several operations share.
type tx struct {
	*bbolt.Tx
	s     *Store
	slot  uint32   // index of the row that tx.Machine returned most recently
	wrote bool     // whether the current operation has written
	err   error    // the current operation's first write error
	after []func() // update the in-memory state after the commit
	undo  []func() // restore the in-memory state if the commit fails
	dirty bool     // whether any operation in the transaction has written
	head  wire.AuditHead
	times *auditTimes
	next  uint32   // lowest row index that has never been used
	free  []uint32 // row indexes that were freed by removing tombstones

	entries, logged int64 // number of audit entries, and their total size in bytes

	usage map[string]int64 // change in the total size of each submitter's unfinished orders
}

// put writes a record. Like tx.del and tx.Append, it returns the first write error of the current operation. Callers
// can ignore the error, because the writer checks it too (see attempt).
func (t *tx) put(bucket, k, v []byte) error {
	return t.did(t.Bucket(bucket).Put(k, v))
}

func (t *tx) del(bucket, k []byte) error {
	return t.did(t.Bucket(bucket).Delete(k))
}

func (t *tx) did(err error) error {
	t.wrote, t.dirty = true, true
	if t.err == nil {
		t.err = err
	}
	return t.err
}

// inMemory schedules update to run after the commit, with mu held.
func (t *tx) inMemory(mu sync.Locker, update func()) {
	t.after = append(t.after, func() {
		mu.Lock()
		defer mu.Unlock()
		update()
	})
}

// Append implements ledger.Tx.
func (t *tx) Append(events ...audit.Event) error {
	// Entries are only appended, so pages can be filled completely.
	t.Bucket(bucketAudit).FillPercent = 1
	for _, e := range events {
		entry := audit.Link(t.head, e)
		v := ledger.EncodeEntry(entry)
		t.put(bucketAudit, ledger.SeqKey(entry.Seq), v)
		t.head = audit.Head(entry)
		t.times.note(entry.Seq, entry.At.Time)
		t.entries++
		t.logged += int64(len(v))
	}

	if len(events) > 0 {
		t.putLogged()
	}

	return t.err
}

// do passes an operation to the writer and waits until it is durable or refused. If the wait times out, the
// operation may still run later.
func (s *Store) do(ctx context.Context, run func(t *tx) error) error {
	ctx, cancel := context.WithTimeout(ctx, waitFor)
	defer cancel()
	return s.submit(ctx, run)
}

func (s *Store) submit(ctx context.Context, run func(t *tx) error) error {
	o := &op{run: run, done: make(chan error, 1)}
	s.sending.RLock()
	if s.closing {
		s.sending.RUnlock()
		return store.ErrClosed
	}

	select {
	case s.queue <- o:
		s.sending.RUnlock()
	default:
		s.sending.RUnlock()
		return store.ErrBusy
	}

	select {
	case err := <-o.done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", store.ErrBusy, ctx.Err())
	}
}

// write runs the writer. It returns when the queue is closed and empty.
func (s *Store) write() {
	defer close(s.written)
	batch := make([]*op, 0, gatherMax)
	for o := range s.queue {
		batch = append(batch[:0], o)
		timer := time.NewTimer(gatherFor)
	gather:
		for len(batch) < gatherMax {
			select {
			case o, ok := <-s.queue:
				if !ok {
					break gather
				}
				batch = append(batch, o)
			case <-timer.C:
				break gather
			}
		}

		timer.Stop()
		s.commit(batch)
	}
}

// commit runs a batch in one transaction and answers every operation.
func (s *Store) commit(batch []*op) {
	answers := make([]error, len(batch))
	failed := make([]bool, len(batch)) // operations that failed after writing are excluded from the next attempt
	for {
		again, err := s.attempt(batch, answers, failed)
		if again {
			continue
		}
		for i, o := range batch {
			if err != nil && !failed[i] {
				answers[i] = err
			}
			o.done <- answers[i]
		}
		return
	}
}

func (s *Store) attempt(batch []*op, answers []error, failed []bool) (again bool, err error) {
	raw, err := s.db.Begin(true)
	if err != nil {
		s.setWriteError(err)
		return false, storageError(err)
	}

	t := &tx{Tx: raw, s: s, head: s.head, times: s.times, next: s.next, free: s.free, entries: s.entries.Load(), logged: s.logged.Load()}
	for i, o := range batch {
		if failed[i] {
			continue
		}

		t.wrote, t.err = false, nil
		if answers[i] = o.run(t); answers[i] == nil {
			answers[i] = t.err
		}

		if answers[i] != nil && t.wrote {
			failed[i] = true
			answers[i] = storageError(answers[i])
			t.abandon()
			return true, nil
		}
	}

	// Roll back if nothing changed, because a commit always writes to the disk.
	if !t.dirty {
		raw.Rollback()
	} else {
		err := raw.Commit()
		s.setWriteError(err)
		if err != nil {
			t.abandon()
			return false, storageError(err)
		}
	}

	changed := t.head != s.head
	if t.next > s.next {
		s.grow(t.next)
	}

	s.next, s.free = t.next, t.free
	s.entries.Store(t.entries)
	s.logged.Store(t.logged)
	for _, f := range t.after {
		f()
	}

	if changed {
		s.announce(t.head)
	}

	return false, nil
}

func (t *tx) abandon() {
	t.Rollback()
	for _, f := range t.undo {
		f()
	}
}

func storageError(err error) error {
	if err == nil || errors.Is(err, store.ErrStorage) {
		return err
	}
	return fmt.Errorf("%w: %w", store.ErrStorage, err)
}

// announce publishes a new head of the audit log.
func (s *Store) announce(head wire.AuditHead) {
	s.auditMu.Lock()
	s.head = head
	close(s.auditChanged)
	s.auditChanged = make(chan struct{})
	s.auditMu.Unlock()
}
