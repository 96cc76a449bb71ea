// Package kvstore holds the transactions and the record formats that all stores share. Each rule about
// credentials, persons, sessions, approvals, orders and logs is therefore written once, and moving a plane to
// another store only requires copying records.
//
// A store provides a Backend and embeds a Core. The rules hold if the backend runs updates as if they were
// serialized. An operation validates before it writes, so a refused operation changes nothing. An operation has
// no effect outside its transaction, so a backend can run it again.
//
// The package must not know about files or SQL.
package kvstore

import (
	"context"
	"errors"
	"sync"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/enroll"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
)

// Backend is what a Core needs from a store. If a read or write fails, the backend returns that failure and
// ignores the result of the callback. A record that could not be read is therefore never taken for a missing
// one.
type Backend interface {
	// View calls f at most once, with a consistent snapshot.
	View(ctx context.Context, f func(Reader) error) error
	// ViewForMachineRequest is like View, but is meant for requests from machines.
	ViewForMachineRequest(ctx context.Context, f func(Reader) error) error
	// Update runs f in a transaction and returns when the changes are durable. f can run several times, and can
	// still run after Update has returned an error.
	Update(ctx context.Context, f func(Tx) error) error
	// UpdateMachine is like Update, but is meant for operations that usually write only one machine's row.
	UpdateMachine(ctx context.Context, f func(Tx) error) error
	// UpdateHot lets f read and change a machine's Hot value, and records the LazyWrite that f returns. For an unknown
	// machine, f gets the zero value. f can run several times, but not after UpdateHot has returned.
	UpdateHot(ctx context.Context, id string, at time.Time, f func(*Hot) LazyWrite) error
	Epoch() machine.Epoch
}

// Range selects records for Reader.Scan. The zero value selects all, in ascending order of their keys.
type Range struct {
	Prefix             []byte // selects the keys with this prefix
	ReverseBefore      []byte // selects the keys below this one, in descending order; cannot be combined with Prefix
	ValueSubstringHint []byte // the store may skip values that do not contain this text
}

// Reader reads records. Keys and values are valid until the transaction ends.
type Reader interface {
	// Get returns nil if there is no such record.
	Get(table Table, key []byte) []byte
	// Scan calls f for each record in the range, until f returns an error. f must not change the table.
	Scan(table Table, r Range, f func(key, value []byte) error) error
	// Machine returns a row or a tombstone, or else store.ErrNotFound.
	Machine(id string) (*machine.Row, error)
	// LeaseRenewedAt returns the time that Tx.SetLeaseRenewedAt recorded.
	LeaseRenewedAt(number uint64) time.Time
	// Machines returns the rows and tombstones with these IDs. They cannot be passed to Tx.PutMachine.
	Machines(ids []string) (map[string]*machine.Row, error)

	// The Prefetch methods announce calls of Get, of Scan with only a Prefix, and of LeaseRenewedAt, so that a store can read
	// many records in one round trip. They change no result.
	PrefetchKeys(table Table, keys [][]byte)
	PrefetchPrefixes(table Table, prefixes [][]byte)
	PrefetchLeaseRenewals(numbers []uint64)
}

// Tx is a transaction. Callers can ignore the errors of writes, because the backend checks them too.
type Tx interface {
	Reader
	Put(table Table, key, value []byte) error
	Delete(table Table, key []byte) error
	// Counter returns the table's counter, which starts at 0.
	Counter(table Table) uint64
	SetCounter(table Table, n uint64)
	// AppendAudit adds entries to the audit log.
	AppendAudit(events ...audit.Event) error

	// AddMachine writes the row of a new machine, and its record in Installations.
	AddMachine(r *machine.Row)
	// PutMachine, IsLateCheckIn and WriteLazily must be called for the row that Reader.Machine returned most recently.
	// IsLateCheckIn reports whether a check-in arrived out of order (see machine.CheckInSequence).
	PutMachine(r *machine.Row)
	IsLateCheckIn(id string, mark wire.CheckInHeader) bool
	WriteLazily(id string, lazy LazyWrite, at time.Time)
	// CountMachineDeletion records that a row became a tombstone.
	CountMachineDeletion()
	// OwnsMachines reports whether a person owns a machine that is not deleted.
	OwnsMachines(person string) (bool, error)
	// MachinesNamed returns up to MaxNamesakes machines that have this name, without regard to case. It sees what earlier
	// operations in the transaction have written. The name is not empty.
	MachinesNamed(name string) ([]wire.MachineSortKey, error)
	// ResetRetiringUses resets the use counts for one kind of material.
	ResetRetiringUses(kind string) error

	// SetQueueSummary sets Hot.QueueSummary.
	SetQueueSummary(machine string, q QueueSummary)
	// AdjustQueueUsage adjusts the total size of the submitter's unfinished orders by size, which can be negative.
	AdjustQueueUsage(submitter string, size int64)
	QueueUsage(submitter string) order.Usage
	// SetLeaseRenewedAt records when the machine last confirmed that it holds an order. The zero time removes the record.
	SetLeaseRenewedAt(number uint64, at time.Time)

	// FindAndPinEnrollment returns the request for approval with this code, or nil. From then on, the request cannot be
	// evicted: it stays until it is decided or expires.
	FindAndPinEnrollment(code secret.Digest, now time.Time) *enroll.PendingRequest
	// RemoveEnrollment removes a request that a person approved or denied.
	RemoveEnrollment(r *enroll.PendingRequest)
}

// Core implements the methods of store.Store that are the same in all stores. It is safe for concurrent use.
type Core struct {
	backend          Backend
	mu               sync.Mutex
	pendingTokenUses map[string]tokenUse // the last use of each token; FlushTokenUses writes and removes the entries
	// batchSlotWaitLists is the only thing that an operation changes outside its transaction. Doing so twice does no harm.
	batchSlotWaitLists order.WaitList

	failureCandidates failureCandidates
}

// New returns the Core of a store.
func New(b Backend) *Core { return &Core{backend: b, pendingTokenUses: map[string]tokenUse{}} }

// tx is the transaction for one attempt at an operation.
type tx struct {
	Tx
	shouldRefundRateLimit bool        // see transactWithRefund
	batchCache            *batchCache // nil until the operation needs a batch: see Core.batchCacheOf
}

// errStopScan ends a scan early.
var errStopScan = errors.New("enough")

func (s *Core) update(ctx context.Context, run func(*tx) error) error {
	_, err := updateWithResult(ctx, s, func(t *tx) (struct{}, error) { return struct{}{}, run(t) })
	return err
}

// updateIfSessionValid is like update, but first checks that the caller's session or token is still valid.
func (s *Core) updateIfSessionValid(ctx context.Context, session secret.Digest, run func(t *tx) error) error {
	return s.update(ctx, func(t *tx) error {
		if err := t.checkSessionValid(session); err != nil {
			return err
		}
		return run(t)
	})
}

// updateWithResult is like update, for an operation with a result.
func updateWithResult[T any](ctx context.Context, s *Core, run func(*tx) (T, error)) (T, error) {
	return transact(ctx, s, s.backend.Update, run)
}

// updateMachineWithResult is like updateWithResult, but uses Backend.UpdateMachine.
func updateMachineWithResult[T any](ctx context.Context, s *Core, run func(*tx) (T, error)) (T, error) {
	return transact(ctx, s, s.backend.UpdateMachine, run)
}

// transact runs an operation and writes the batches that it has changed. After the commit, it cancels the waiting orders
// of the batches that have failed in it.
func transact[T any](ctx context.Context, s *Core, in func(context.Context, func(Tx) error) error, run func(*tx) (T, error)) (T, error) {
	type outcome struct {
		value  T
		failed []*order.Batch
	}

	out, err := RunWithResult(ctx, in, func(raw Tx) (out outcome, err error) {
		t := &tx{Tx: raw}
		out.value, err = run(t)
		if err != nil || t.batchCache == nil {
			return out, err
		}
		out.failed = t.batchCache.newlyFailed
		return out, s.putChangedBatches(t)
	})

	for _, b := range out.failed {
		// Ignore the error: the batch is closed, and reconcileBatch cancels the remaining orders later.
		s.cancelClosedBatchOrders(context.WithoutCancel(ctx), b.FirstOrderNumber, b.ClosedAt)
	}

	return out.value, err
}

func viewWithResult[T any](ctx context.Context, s *Core, run func(Reader) (T, error)) (T, error) {
	return RunWithResult(ctx, s.backend.View, run)
}

// RunWithResult runs an operation through a function such as Backend.Update, and returns the operation's result. If the
// operation is retried, the result comes from the last attempt.
func RunWithResult[X, T any](ctx context.Context, in func(context.Context, func(X) error) error, run func(X) (T, error)) (T, error) {
	var out, none T
	err := in(ctx, func(t X) (err error) {
		out, err = run(t)
		return err
	})
	if err != nil {
		return none, err // do not return "out", because the operation may still be running and writing to it
	}
	return out, nil
}
