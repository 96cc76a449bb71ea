package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
)

// backend implements kvstore.Backend.
type backend struct{ *Store }

// txChanges tracks what kvstore's operations have done in a transaction.
type txChanges struct {
	operationWrote     bool          // the current operation has written
	lastReadMachine    storedMachine // set by the latest call to tx.Machine
	machineRowToCommit *machine.Row  // the row to write at commit; used only when the ledger lock is not held
	lazyWrites         []queuedLazyWrite
}

// queuedLazyWrite holds the arguments of a call to kvstore.Tx.WriteLazily.
type queuedLazyWrite struct {
	machineID string
	lazy      kvstore.LazyWrite
	at        time.Time
}

var (
	errNeedsLock  = errors.New("the operation needs the ledger lock")
	errRetryGroup = errors.New("the transaction group must be retried")
)

func (b backend) View(ctx context.Context, f func(kvstore.Reader) error) error {
	return b.runTx(ctx, viewMode, func(t *tx) error { return f(t) })
}

func (b backend) ViewForMachineRequest(ctx context.Context, f func(kvstore.Reader) error) error {
	m := viewMode
	m.forMachineRequest = true
	return b.runTx(ctx, m, func(t *tx) error { return f(t) })
}

func (b backend) Update(ctx context.Context, f func(kvstore.Tx) error) error {
	return b.submitUpdate(ctx, func(t *tx) error { return f(t) })
}

func (s *Store) submitUpdate(ctx context.Context, f func(*tx) error) error {
	ctx, cancel := context.WithTimeout(ctx, 2*roundTripTimeout)
	defer cancel()
	return s.ledgerUpdates.submitAndWait(ctx, f)
}

// UpdateMachine first tries f without the ledger lock.
func (b backend) UpdateMachine(ctx context.Context, f func(kvstore.Tx) error) error {
	err := b.runTx(ctx, txMode{forMachineRequest: true}, func(t *tx) error {
		if f(t) != nil { // without the lock, f may have failed because its reads were inconsistent
			return errNeedsLock
		}

		written := true
		if t.machineRowToCommit != nil {
			t.queueTimeouts()
			t.queueMachineUpdate(t.machineRowToCommit).Exec(func(tag pgconn.CommandTag) error {
				written = tag.RowsAffected() == 1
				return nil
			})
		}

		if t.sendQueued() != nil || !written {
			return errNeedsLock
		}

		b.retiringUses.addFromLazyWrites(t.lazyWrites)
		return nil
	})
	if errors.Is(err, errNeedsLock) {
		return b.Update(ctx, f)
	}

	return err
}

// commitJobGroup runs a group of operations in one transaction. If an operation fails after writing, it rolls back
// and retries the group without that operation.
func (s *Store) commitJobGroup(ctx context.Context, group []*job[func(*tx) error]) error {
	var done *tx
	err := errRetryGroup
	for errors.Is(err, errRetryGroup) {
		err = s.runWithLedgerLock(ctx, ledgerLockMode, func(t *tx) error {
			done = t
			for i, j := range group {
				t.operationWrote = false
				t.cache = operationCache{}
				if j.err = j.payload(t); j.err != nil && t.operationWrote && t.firstErr == nil {
					j.err = fmt.Errorf("%w: %s", store.ErrStorage, j.err)
					group = slices.Concat(group[:i], group[i+1:])
					return errRetryGroup
				}
			}
			return t.firstErr
		})
	}
	if err == nil {
		s.retiringUses.addFromLazyWrites(done.lazyWrites)
		s.status.setPlaneRow(done.planeRow)
	}

	s.status.recordAttempt(&s.status.commitResult, err)
	return err
}

// runWithLedgerLock is like runTx, for a mode that takes the ledger lock. f can change t.planeRow.
func (s *Store) runWithLedgerLock(ctx context.Context, m txMode, f func(*tx) error) error {
	return s.runTx(ctx, m, func(t *tx) error {
		if t.sendQueued() != nil {
			return t.firstErr
		}

		before := t.planeRow
		if err := f(t); err != nil {
			return err
		}

		if p := t.planeRow; p != before {
			t.queueExec(`UPDATE plane SET state = $1, token = $2, audit_seq = $3, audit_hash = $4, audit_bytes = $5, machines = $6, tombstones = $7`,
				p.State, p.MigrationToken, p.auditHead.Seq, p.auditHead.Hash, p.auditBytes, p.machineCount, p.tombstoneCount)
		}

		return nil
	})
}

// queueLockedWrite queues a statement that needs the ledger lock.
func (t *tx) queueLockedWrite(sql string, in ...any) error {
	t.operationWrote = true
	if !t.mode.takesLedgerLock && t.firstErr == nil {
		t.firstErr = errNeedsLock
	}
	if t.queuedStatements.Len() >= 1000 { // send now, because a larger batch might exceed the round-trip timeout
		t.sendQueued()
	}
	return t.queueExec(sql, in...)
}

// WriteLazily queues writes that record which retiring material the machine used. It does not write the time of the
// check-in, because Store.CheckIn has already done so.
func (t *tx) WriteLazily(id string, lazy kvstore.LazyWrite, at time.Time) {
	t.lazyWrites = append(t.lazyWrites, queuedLazyWrite{id, lazy, at})
}

func (t *tx) Get(table kvstore.Table, key []byte) (value []byte) {
	records := t.cache.forTable(table)
	value, known := records.get(key)
	if known {
		return value
	}
	t.query(`SELECT value FROM record WHERE kind = $1 AND key = $2`, args{table, key}, args{&value}, nil)
	records.set(key, value)
	return value
}

func (t *tx) Put(table kvstore.Table, key, value []byte) error {
	t.cache.forTable(table).set(key, emptyIfNil(value))
	return t.queueLockedWrite(`INSERT INTO record (kind, key, value) VALUES ($1, $2, $3) ON CONFLICT (kind, key) DO UPDATE SET value = excluded.value`,
		table, key, emptyIfNil(value))
}

func (t *tx) Delete(table kvstore.Table, key []byte) error {
	t.cache.forTable(table).set(key, nil)
	return t.queueLockedWrite(`DELETE FROM record WHERE kind = $1 AND key = $2`, table, key)
}

func emptyIfNil(b []byte) []byte {
	if b == nil {
		return []byte{}
	}
	return b
}

// prefixEnd returns a key above all keys that start with prefix. The byte after a prefix is never 0xff, because
// keys are UTF-8 text or numbers far below 2^63.
func prefixEnd(prefix []byte) []byte { return append(slices.Clip(prefix), 0xff) }

// Scan fetches a whole page of records before it calls f, so that f can run its own queries on the connection.
func (t *tx) Scan(table kvstore.Table, r kvstore.Range, f func(key, value []byte) error) error {
	const perPage = 512
	if done, err := t.cache.forTable(table).scanIfCached(r, f); done {
		return err
	}

	from, to, direction := emptyIfNil(r.Prefix), prefixEnd(r.Prefix), "ASC"
	if r.ReverseBefore != nil {
		to, direction = r.ReverseBefore, "DESC"
	}

	for {
		var page [][2][]byte
		var key, value []byte
		err := t.query(`SELECT key, value FROM record WHERE kind = $1 AND key >= $2 AND key < $3 AND position($4::bytea IN value) > 0
			ORDER BY key `+direction+` LIMIT `+strconv.Itoa(perPage),
			args{table, from, to, emptyIfNil(r.ValueSubstringHint)}, args{&key, &value}, func() error {
				page = append(page, [2][]byte{key, value})
				return nil
			})

		for i := 0; err == nil && i < len(page); i++ {
			err = f(page[i][0], page[i][1])
		}
		if err != nil || len(page) < perPage {
			return err
		}

		if r.ReverseBefore != nil {
			to = key
		} else {
			from = append(slices.Clip(key), 0)
		}
	}
}

func (t *tx) Counter(table kvstore.Table) (n uint64) {
	t.query(`SELECT n FROM counter WHERE name = $1`, args{table}, args{&n}, nil)
	return n
}

const setCounter = `INSERT INTO counter (name, n) VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET n = excluded.n`

func (t *tx) SetCounter(table kvstore.Table, n uint64) { t.queueLockedWrite(setCounter, table, n) }

func (t *tx) SetQueueSummary(machine string, q kvstore.QueueSummary) {
	t.queueLockedWrite(`UPDATE machine SET waiting = $2, claimed = $3, announce = $4 WHERE id = $1`, []byte(machine), q.Waiting, q.Claimed, q.AnnounceAtCheckIn)
}

func (t *tx) AdjustQueueUsage(submitter string, size int64) {
	t.cache.queueUsage.add(submitter, size)
	t.queueLockedWrite(`INSERT INTO held (submitter, size) VALUES ($1, $2) ON CONFLICT (submitter) DO UPDATE SET size = held.size + excluded.size`,
		[]byte(submitter), size)
}

func (t *tx) QueueUsage(submitter string) (h order.Usage) {
	if usage := t.cache.queueUsage; usage != nil && usage.submitter == submitter {
		return usage.Usage
	}
	t.query(`SELECT coalesce(sum(size), 0)::bigint, coalesce(sum(size) FILTER (WHERE submitter = $1), 0)::bigint FROM held`,
		args{[]byte(submitter)}, args{&h.PlaneBytes, &h.SubmitterBytes}, nil)
	t.cache.queueUsage = &submitterQueueUsage{h, submitter}
	return h
}

func (t *tx) SetLeaseRenewedAt(number uint64, at time.Time) {
	delete(t.cache.leaseRenewedMicros, number)
	if at.IsZero() {
		t.queueLockedWrite(`DELETE FROM renewal WHERE number = $1`, number)
		return
	}
	t.queueExec(`INSERT INTO renewal (number, at) VALUES ($1, $2) ON CONFLICT (number) DO UPDATE SET at = excluded.at`, number, unixMicros(at))
}

func (t *tx) LeaseRenewedAt(number uint64) time.Time {
	t.PrefetchLeaseRenewals([]uint64{number})
	return timeFromMicros(t.cache.leaseRenewedMicros[number])
}
