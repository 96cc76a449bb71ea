package kvstore

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// batchNumbersByID returns the numbers of the batches with this ID. An empty submitter selects all persons.
func batchNumbersByID(t Reader, id, submitter string) ([]uint64, error) {
	if submitter == "" {
		return indexNumbersWithPrefix(t, BatchIDs, batchIDKey("", id))
	}
	number := t.Get(BatchIDs, batchIDKey(submitter, id))
	if len(number) != 8 {
		return nil, nil
	}
	return []uint64{binary.BigEndian.Uint64(number)}, nil
}

// batchOrderNumbers returns the numbers of the current orders in the batches that batchNumbersByID finds.
func batchOrderNumbers(t Reader, id, submitter string) (all []uint64, err error) {
	batches, err := batchNumbersByID(t, id, submitter)
	if err != nil {
		return nil, err
	}

	for _, batch := range batches {
		numbers, err := indexNumbersWithPrefix(t, BatchOrders, SeqKey(batch))
		if err != nil {
			return nil, err
		}
		all = append(all, numbers...)
	}

	return all, nil
}

// Batch implements store.Orders.
func (s *Core) Batch(ctx context.Context, submitter, id string, by machine.Requester, now time.Time) (wire.Batch, error) {
	found, err := s.Batches(ctx, store.BatchFilter{Submitter: submitter, ID: id, Limit: 1, Now: now}, by)
	if err != nil {
		return wire.Batch{}, err
	}
	if len(found) == 0 {
		return wire.Batch{}, store.ErrNotFound
	}
	return found[0], nil
}

// Batches implements store.Orders.
func (s *Core) Batches(ctx context.Context, f store.BatchFilter, by machine.Requester) ([]wire.Batch, error) {
	all := []wire.Batch{}
	var abouts map[uint64]*wire.BatchAbout
	candidates, err := viewWithResult(ctx, s, func(t Reader) (found []*order.Batch, err error) {
		if by, err = withPersonCreatedAt(t, by); err != nil {
			return nil, err
		}
		if found, err = findBatches(t, f, by); err != nil {
			return nil, err
		}
		abouts, err = batchAboutsByNumber(t, found)
		return found, err
	})
	if err != nil {
		return nil, err
	}

	for _, b := range candidates {
		if len(all) == f.Limit {
			break
		}

		// A list trusts the stored result. A request for one ID reads the orders, because a planed without batches can
		// have corrected an outcome.
		if b.Result != nil && b.FullyVisibleTo(by) && f.ID == "" {
			v := b.View(b.Result.Tally, by)
			v.About = abouts[b.FirstOrderNumber]
			all = append(all, v)
			continue
		}

		v, stale, err := s.viewBatch(ctx, b.FirstOrderNumber, by, f.Now)
		if err == nil && s.reconcileBatches(ctx, stale, f.Now) {
			v, _, err = s.viewBatch(ctx, b.FirstOrderNumber, by, f.Now)
		}
		if err != nil {
			return nil, err
		}

		matchesState := !f.Paused || v.State == wire.BatchPaused
		if v.Counts.All > 0 && matchesState {
			v.About = abouts[b.FirstOrderNumber]
			all = append(all, v)
		}
	}

	return all, nil
}

// findBatches returns the batches that match the filter and may have an order that the person sees, newest first.
func findBatches(t Reader, f store.BatchFilter, by machine.Requester) (found []*order.Batch, err error) {
	var hint []byte
	if !by.ManagesAll() {
		hint = mustJSON(by.Person)
	}
	if f.Paused {
		hint = []byte(`"silent_at":`)
	}

	consider := func(k, v []byte) error {
		if len(found) == 2*f.Limit { // allow for batches in which the person sees no order after all
			return errStopScan
		}
		if v == nil || !bytes.Contains(v, hint) {
			return nil
		}

		b, err := decodeBatch(k, v)
		if err != nil {
			return err
		}

		if !isBatchSelected(b, f) {
			return nil
		}
		if b.FullyVisibleTo(by) || slices.Contains(b.MachineOwners, by.Person) {
			found = append(found, b)
		}

		return nil
	}

	if f.ID == "" {
		err = t.Scan(Batches, Range{ReverseBefore: SeqKey(math.MaxInt64), ValueSubstringHint: hint}, consider)
	} else {
		err = eachBatchByID(t, f, consider)
	}
	if errors.Is(err, errStopScan) {
		err = nil
	}

	return found, err
}

func isBatchSelected(b *order.Batch, f store.BatchFilter) bool {
	if f.Submitter != "" && b.Submitter != f.Submitter {
		return false
	}
	if !f.EndedSince.IsZero() && !b.EndedSince(f.EndedSince) {
		return false
	}
	isPaused := b.ClosedState == "" && b.Result == nil && b.PacingHoldReason() == wire.OrderWaitsBatchPaused
	return !f.Paused || isPaused
}

func eachBatchByID(t Reader, f store.BatchFilter, visit func(k, v []byte) error) error {
	numbers, err := batchNumbersByID(t, f.ID, f.Submitter)
	if err != nil {
		return err
	}
	slices.Sort(numbers)
	for _, key := range slices.Backward(numberKeys(numbers)) {
		if err := visit(key, t.Get(Batches, key)); err != nil {
			return err
		}
	}
	return nil
}

// viewBatch also returns the batches that need reconcileBatch. The view counts no order if the batch is gone.
func (s *Core) viewBatch(ctx context.Context, number uint64, by machine.Requester, now time.Time) (v wire.Batch, stale []uint64, err error) {
	err = s.backend.View(ctx, func(t Reader) error {
		cache := s.newSnapshotBatchCache(t)
		b, err := cache.byNumber(number)
		if b == nil {
			return err
		}
		tally, err := cache.tallyVisibleOrders(b, by, now)
		v = b.View(tally, by)
		stale = cache.staleBatches()
		return err
	})

	return v, stale, err
}

// reconcileBatches calls reconcileBatch for each batch, and reports whether one call has succeeded. It ignores errors, so that a
// batch can be read while the store cannot write.
func (s *Core) reconcileBatches(ctx context.Context, numbers []uint64, now time.Time) (some bool) {
	slices.Sort(numbers)
	for _, number := range slices.Compact(numbers) {
		err := s.reconcileBatch(ctx, number, now)
		some = some || err == nil
	}
	return some
}

// reconcileBatch does the work on a batch that a crash has interrupted or that a planed without batches has left undone. It
// takes note of the orders that have ended and of silent machines, and cancels the waiting orders of a closed batch.
func (s *Core) reconcileBatch(ctx context.Context, number uint64, now time.Time) error {
	var unnoted []uint64
	var outdated, closed bool
	err := s.backend.View(ctx, func(t Reader) error {
		cache := s.newSnapshotBatchCache(t)
		b, err := cache.byNumber(number)
		if b == nil {
			return err
		}

		orders, err := currentBatchOrders(t, number)
		if err != nil {
			return err
		}

		for _, o := range orders {
			if o.IsBatchCountStale() {
				unnoted = append(unnoted, o.SeqNumber)
			}
		}

		err = cache.reconcileInFlight(b, now)
		outdated = cache.dirtyBatches[number]
		closed = b.ClosedState != ""
		return err
	})
	if err != nil {
		return err
	}

	for outdated || len(unnoted) > 0 {
		group := unnoted[:min(cleanupGroupSize, len(unnoted))]
		if err := s.update(ctx, func(t *tx) error { return s.applyMissedOrderChanges(t, number, group, now) }); err != nil {
			return err
		}
		unnoted = unnoted[len(group):]
		outdated = false
	}

	if closed {
		_, err = s.cancelClosedBatchOrders(ctx, number, now)
	}

	return err
}

// applyMissedOrderChanges reviews a batch, and tells it about those of the orders that it has missed.
func (s *Core) applyMissedOrderChanges(t *tx, batch uint64, numbers []uint64, now time.Time) error {
	b, err := s.batchCacheOf(t).byNumber(batch)
	if b == nil {
		return err
	}

	if err := t.batchCache.reconcileInFlight(b, now); err != nil {
		return err
	}

	orders, err := ordersByNumber(t, numbers)
	if err != nil {
		return err
	}

	for _, o := range orders {
		if !o.IsBatchCountStale() {
			continue
		}
		if err := s.putOrderStateChange(t, o); err != nil {
			return err
		}
	}

	return nil
}

// cancelClosedBatchOrders cancels the waiting orders of a batch, as long as the batch is closed. It first stops the batches that
// catch up with its version, because nothing repeats it once the batch is empty.
func (s *Core) cancelClosedBatchOrders(ctx context.Context, number uint64, now time.Time) (cancelled int, err error) {
	if err := s.cancelCatchUpBatches(ctx, number, now); err != nil {
		return 0, err
	}
	return s.endWaitingBatchOrders(ctx, number, now, func(b *order.Batch, o *order.Order) []audit.Event {
		if b.ClosedState == "" { // a retry has begun
			return nil
		}
		return b.WithdrawAfterClose(o, now)
	})
}

// endWaitingBatchOrders calls "end" for each waiting order of a batch, in several small transactions. The function returns no
// events for an order that it leaves alone. endWaitingBatchOrders returns how many orders it has ended.
func (s *Core) endWaitingBatchOrders(
	ctx context.Context, batch uint64, now time.Time, end func(*order.Batch, *order.Order) []audit.Event,
) (total int, err error) {
	waiting, err := viewWithResult(ctx, s, func(t Reader) ([]*order.Order, error) { return currentBatchOrders(t, batch) })
	waiting = slices.DeleteFunc(waiting, func(o *order.Order) bool { return o.State != wire.OrderWaiting })
	for group := range slices.Chunk(waiting, cleanupGroupSize) {
		n, err := updateWithResult(ctx, s, func(t *tx) (int, error) { return s.endWaitingOrderGroup(t, batch, group, now, end) })
		if err != nil {
			return total, err
		}
		total += n
	}
	return total, err
}

func (s *Core) endWaitingOrderGroup(
	t *tx, batch uint64, group []*order.Order, now time.Time, end func(*order.Batch, *order.Order) []audit.Event,
) (ended int, err error) {
	b, err := s.batchCacheOf(t).byNumber(batch)
	if b == nil {
		return 0, err
	}

	if _, err := prefetchQueues(t, uniqueMachineIDs(group)); err != nil {
		return 0, err
	}

	var numbers []uint64
	for _, o := range group {
		numbers = append(numbers, o.SeqNumber)
	}

	orders, err := ordersByNumber(t, numbers) // read them again, because they can have changed since the snapshot
	if err != nil {
		return 0, err
	}

	for _, o := range orders {
		var events []audit.Event
		switch {
		case o.State != wire.OrderWaiting:
		case o.StateAt(now) == wire.OrderExpired:
			events = o.Expire(now)
		default:
			events = end(b, o)
		}

		if len(events) == 0 {
			continue
		}
		if err := errors.Join(s.putOrderStateChange(t, o, events...), s.refreshQueueSummary(t, o.Machine)); err != nil {
			return 0, err
		}
		if o.State == wire.OrderCancelled {
			ended++
		}
	}

	return ended, nil
}

// CancelBatch implements store.Orders.
func (s *Core) CancelBatch(ctx context.Context, submitter, id string, by machine.Requester, now time.Time) (out wire.BatchCancelAnswer, err error) {
	type outcome struct {
		batch *order.Batch
		by    machine.Requester
	}

	found, err := updateWithResult(ctx, s, func(t *tx) (out outcome, err error) {
		if out.by, err = t.verifyCaller(by); err != nil {
			return out, err
		}
		out.batch, err = s.closeBatchIfFullyVisible(t, submitter, id, out.by, now)
		return out, err
	})
	if err != nil {
		return out, err
	}

	if found.batch.FullyVisibleTo(found.by) {
		out.Cancelled, err = s.cancelClosedBatchOrders(ctx, found.batch.FirstOrderNumber, now)
	} else {
		out.Cancelled, err = s.endWaitingBatchOrders(ctx, found.batch.FirstOrderNumber, now, func(_ *order.Batch, o *order.Order) []audit.Event {
			if !o.VisibleTo(found.by) {
				return nil
			}
			return o.EndAsCancelled("", by.AuditActor, now)
		})
	}
	if err != nil {
		return out, err
	}

	v, _, err := s.viewBatch(ctx, found.batch.FirstOrderNumber, found.by, now)
	if err == nil && v.Counts.All == 0 {
		err = store.ErrNotFound
	}

	out.Running = v.Counts.States[wire.OrderClaimed] + v.Counts.States[wire.OrderRunning]
	return out, err
}

// closeBatchIfFullyVisible returns a batch, and closes it if the person may see all of it.
func (s *Core) closeBatchIfFullyVisible(t *tx, submitter, id string, by machine.Requester, now time.Time) (*order.Batch, error) {
	b, err := s.batchCacheOf(t).byID(submitter, id)
	switch {
	case err != nil:
		return nil, err
	case b == nil, !b.FullyVisibleTo(by) && !slices.Contains(b.MachineOwners, by.Person):
		return nil, store.ErrNotFound
	case !b.FullyVisibleTo(by):
		return b, nil
	}

	events := b.Cancel(by, now)
	if len(events) > 0 {
		t.batchCache.dirtyBatches[b.FirstOrderNumber] = true
	}

	return b, t.AppendAudit(events...)
}
