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
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
)

const (
	gatherDelay  = 2 * time.Millisecond
	maxBatchOps  = 256
	maxQueuedOps = 1024
	// commitTimeout is how long a request waits for its commit. Without this timeout, a hung disk would fill all of
	// the server's request slots, and the plane could no longer answer plain check-ins.
	commitTimeout = 10 * time.Second
)

// op is one durable operation. Its run function must validate the request before it writes anything.
type op struct {
	run  func(t *tx) error
	done chan error
}

// tx is a write transaction that several operations share.
type tx struct {
	*bbolt.Tx
	s               *Store
	lastReadRowSlot uint32     // index of the row that tx.Machine returned most recently
	currentOpWrote  bool       // whether the current operation has written
	opPriority      opPriority // of the current operation
	opWriteErr      error      // the current operation's first write error
	afterCommit     []func()   // update the in-memory state after the commit
	onRollback      []func()   // restore the in-memory state if the commit fails
	dirty           bool       // whether any operation in the transaction has written
	auditHead       wire.AuditHead
	auditTimes      *auditTimeIndex
	nextSlot        uint32   // lowest row index that has never been used
	freeSlots       []uint32 // row indexes that were freed by removing tombstones

	auditEntries, auditBytes int64 // number of audit entries, and their total size in bytes

	writtenRows map[string]*machine.Row // by ID; the index gets them only after the commit

	orderBytesDelta map[string]int64 // change in the total size of each submitter's unfinished orders
}

// put writes a record. Like tx.del and tx.AppendAudit, it returns the first write error of the current operation. Callers
// can ignore the error, because the writer checks it too (see tryCommit).
func (t *tx) put(bucket, k, v []byte) error {
	return t.markWritten(t.Bucket(bucket).Put(k, v))
}

func (t *tx) del(bucket, k []byte) error {
	return t.markWritten(t.Bucket(bucket).Delete(k))
}

func (t *tx) markWritten(err error) error {
	t.currentOpWrote, t.dirty = true, true
	if t.opWriteErr == nil {
		t.opWriteErr = err
	}
	return t.opWriteErr
}

// updateAfterCommit schedules update to run after the commit, with mu held.
func (t *tx) updateAfterCommit(mu sync.Locker, update func()) {
	t.afterCommit = append(t.afterCommit, func() {
		mu.Lock()
		defer mu.Unlock()
		update()
	})
}

// AppendAudit implements kvstore.Tx.
func (t *tx) AppendAudit(events ...audit.Event) error {
	// Entries are only appended, so pages can be filled completely.
	t.Bucket(bucketAudit).FillPercent = 1
	for _, e := range events {
		t.opPriority.add(e)
		entry := audit.NextEntry(t.auditHead, e)
		v := kvstore.EncodeAuditEntry(entry)
		t.put(bucketAudit, kvstore.SeqKey(entry.Seq), v)
		t.auditHead = audit.HeadAt(entry)
		t.auditTimes.record(entry.Seq, entry.At.Time)
		t.auditEntries++
		t.auditBytes += int64(len(v))
	}

	if len(events) > 0 {
		t.putAuditSize()
	}

	return t.opWriteErr
}

// submitWithTimeout passes an operation to the writer and waits until it is durable or refused. If the wait times out, the
// operation may still run later.
func (s *Store) submitWithTimeout(ctx context.Context, run func(t *tx) error) error {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	return s.submitToWriter(ctx, run)
}

func (s *Store) submitToWriter(ctx context.Context, run func(t *tx) error) error {
	o := &op{run: run, done: make(chan error, 1)}
	s.queueMu.RLock()
	if s.queueClosed {
		s.queueMu.RUnlock()
		return store.ErrClosed
	}

	select {
	case s.writeQueue <- o:
		s.queueMu.RUnlock()
	default:
		s.queueMu.RUnlock()
		return store.ErrBusy
	}

	select {
	case err := <-o.done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", store.ErrBusy, ctx.Err())
	}
}

// writeLoop runs the writer. It returns when the queue is closed and empty.
func (s *Store) writeLoop() {
	defer close(s.writerDone)
	batch := make([]*op, 0, maxBatchOps)
	for o := range s.writeQueue {
		batch = append(batch[:0], o)
		timer := time.NewTimer(gatherDelay)
	gather:
		for len(batch) < maxBatchOps {
			select {
			case o, ok := <-s.writeQueue:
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
		again, err := s.tryCommit(batch, answers, failed)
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

func (s *Store) tryCommit(batch []*op, answers []error, failed []bool) (again bool, err error) {
	raw, err := s.db.Begin(true)
	if err != nil {
		s.setWriteError(err)
		return false, storageError(err)
	}

	s.refillReserve(raw)
	t := &tx{Tx: raw, s: s, auditHead: s.auditHead, auditTimes: s.auditTimes, nextSlot: s.nextRowSlot,
		freeSlots: s.freeRowSlots, auditEntries: s.auditEntries.Load(), auditBytes: s.auditBytes.Load()}
	for i, o := range batch {
		if failed[i] {
			continue
		}

		t.currentOpWrote, t.opWriteErr = false, nil
		t.opPriority = opPriority{}
		if answers[i] = o.run(t); answers[i] == nil {
			answers[i] = t.opWriteErr
		}
		if answers[i] == nil && t.currentOpWrote {
			answers[i] = s.reserve.admit(t.opPriority.value())
		}

		if answers[i] != nil && t.currentOpWrote {
			failed[i] = true
			answers[i] = storageError(answers[i])
			t.rollback()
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
			t.rollback()
			return false, storageError(err)
		}
	}

	changed := t.auditHead != s.auditHead
	if t.nextSlot > s.nextRowSlot {
		s.growCheckInPages(t.nextSlot)
	}

	s.nextRowSlot, s.freeRowSlots = t.nextSlot, t.freeSlots
	s.auditEntries.Store(t.auditEntries)
	s.auditBytes.Store(t.auditBytes)
	for _, f := range t.afterCommit {
		f()
	}

	if changed {
		s.publishAuditHead(t.auditHead)
	}

	return false, nil
}

func (s *Store) refillReserve(t *bbolt.Tx) {
	if s.reserve == nil {
		return
	}
	shortage := s.reserve.refill(t.Size(), int64(s.db.Stats().FreeAlloc), s.auditBytes.Load())

	s.status.Lock()
	defer s.status.Unlock()
	s.status.reserveError = ""
	if shortage != nil {
		s.status.reserveError = shortage.Error()
	}
}

func (t *tx) rollback() {
	t.Rollback()
	for _, f := range t.onRollback {
		f()
	}
}

func storageError(err error) error {
	if err == nil || errors.Is(err, store.ErrStorage) {
		return err
	}
	return fmt.Errorf("%w: %w", store.ErrStorage, err)
}

// publishAuditHead publishes a new head of the audit log.
func (s *Store) publishAuditHead(head wire.AuditHead) {
	s.auditMu.Lock()
	s.auditHead = head
	close(s.auditChanged)
	s.auditChanged = make(chan struct{})
	s.auditMu.Unlock()
}
