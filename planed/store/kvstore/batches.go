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
		return numbersUnder(t, BatchIDs, batchKey("", id))
	}
	number := t.Get(BatchIDs, batchKey(submitter, id))
	if len(number) != 8 {
		return nil, nil
	}
	return []uint64{binary.BigEndian.Uint64(number)}, nil
}

// ordersOfBatches returns the numbers of the current orders in the batches that batchNumbersByID finds.
func ordersOfBatches(t Reader, id, submitter string) (all []uint64, err error) {
	batches, err := batchNumbersByID(t, id, submitter)
	if err != nil {
		return nil, err
	}

	for _, batch := range batches {
		numbers, err := numbersUnder(t, BatchOrders, SeqKey(batch))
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
	candidates, err := view(ctx, s, func(t Reader) (found []*order.Batch, err error) {
		if by, err = withJoinTime(t, by); err != nil {
			return nil, err
		}
		if found, err = findBatches(t, f, by); err != nil {
			return nil, err
		}
		abouts, err = batchAbouts(t, found)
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
			v.About = abouts[b.Number]
			all = append(all, v)
			continue
		}

		v, stale, err := s.viewBatch(ctx, b.Number, by, f.Now)
		if err == nil && s.catchUpAll(ctx, stale, f.Now) {
			v, _, err = s.viewBatch(ctx, b.Number, by, f.Now)
		}
		if err != nil {
			return nil, err
		}

		if v.Counts.All > 0 && (!f.Paused || v.State == wire.BatchPaused) {
			v.About = abouts[b.Number]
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

		selected := (f.Submitter == "" || b.Submitter == f.Submitter) && (f.EndedSince.IsZero() || b.EndedSince(f.EndedSince))
		isPaused := b.Closed == "" && b.Result == nil && b.HoldReason() == wire.OrderWaitsBatchPaused
		selected = selected && (!f.Paused || isPaused)
		if selected && (b.FullyVisibleTo(by) || slices.Contains(b.Owners, by.Person)) {
			found = append(found, b)
		}

		return nil
	}

	if f.ID == "" {
		err = t.Scan(Batches, Range{Before: SeqKey(math.MaxInt64), Hint: hint}, consider)
	} else {
		err = eachBatchByID(t, f, consider)
	}
	if errors.Is(err, errStopScan) {
		err = nil
	}

	return found, err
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

// viewBatch also returns the batches that need catchUp. The view counts no order if the batch is gone.
func (s *Core) viewBatch(ctx context.Context, number uint64, by machine.Requester, now time.Time) (v wire.Batch, stale []uint64, err error) {
	err = s.backend.View(ctx, func(t Reader) error {
		cache := s.newBatchCache(t)
		b, err := cache.byNumber(number)
		if b == nil {
			return err
		}
		tally, err := cache.tally(b, by, now)
		v = b.View(tally, by)
		stale = cache.staleBatches()
		return err
	})

	return v, stale, err
}

// catchUpAll calls catchUp for each batch, and reports whether one call has succeeded. It ignores errors, so that a
// batch can be read while the store cannot write.
func (s *Core) catchUpAll(ctx context.Context, numbers []uint64, now time.Time) (some bool) {
	slices.Sort(numbers)
	for _, number := range slices.Compact(numbers) {
		err := s.catchUp(ctx, number, now)
		some = some || err == nil
	}
	return some
}

// catchUp does the work on a batch that a crash has interrupted or that a planed without batches has left undone. It
// takes note of the orders that have ended and of silent machines, and cancels the waiting orders of a closed batch.
func (s *Core) catchUp(ctx context.Context, number uint64, now time.Time) error {
	var unnoted []uint64
	var outdated, closed bool
	err := s.backend.View(ctx, func(t Reader) error {
		cache := s.newBatchCache(t)
		b, err := cache.byNumber(number)
		if b == nil {
			return err
		}

		orders, err := currentOrders(t, number)
		if err != nil {
			return err
		}

		for _, o := range orders {
			if o.IsBatchStale() {
				unnoted = append(unnoted, o.Number)
			}
		}

		err = cache.reviewInFlight(b, now)
		outdated = cache.changed[number]
		closed = b.Closed != ""
		return err
	})
	if err != nil {
		return err
	}

	for outdated || len(unnoted) > 0 {
		group := unnoted[:min(cleanupGroupSize, len(unnoted))]
		if err := s.update(ctx, func(t *tx) error { return s.recordMissedOrders(t, number, group, now) }); err != nil {
			return err
		}
		unnoted = unnoted[len(group):]
		outdated = false
	}

	if closed {
		_, err = s.cancelWaitingOrders(ctx, number, now)
	}

	return err
}

// recordMissedOrders reviews a batch, and tells it about those of the orders that it has missed.
func (s *Core) recordMissedOrders(t *tx, batch uint64, numbers []uint64, now time.Time) error {
	b, err := s.batchCacheOf(t).byNumber(batch)
	if b == nil {
		return err
	}

	if err := t.cache.reviewInFlight(b, now); err != nil {
		return err
	}

	orders, err := ordersAt(t, numbers)
	if err != nil {
		return err
	}

	for _, o := range orders {
		if !o.IsBatchStale() {
			continue
		}
		if err := s.putOrder(t, o); err != nil {
			return err
		}
	}

	return nil
}

// cancelWaitingOrders cancels the waiting orders of a batch, as long as the batch is closed. It first stops the batches that
// catch up with its version, because nothing repeats it once the batch is empty.
func (s *Core) cancelWaitingOrders(ctx context.Context, number uint64, now time.Time) (cancelled int, err error) {
	if err := s.stopCatchingUp(ctx, number, now); err != nil {
		return 0, err
	}
	return s.endWaiting(ctx, number, now, func(b *order.Batch, o *order.Order) []audit.Event {
		if b.Closed == "" { // a retry has begun
			return nil
		}
		return b.WithdrawOrder(o, now)
	})
}

// endWaiting calls "end" for each waiting order of a batch, in several small transactions. The function returns no
// events for an order that it leaves alone. endWaiting returns how many orders it has ended.
func (s *Core) endWaiting(ctx context.Context, batch uint64, now time.Time, end func(*order.Batch, *order.Order) []audit.Event) (total int, err error) {
	waiting, err := view(ctx, s, func(t Reader) ([]*order.Order, error) { return currentOrders(t, batch) })
	waiting = slices.DeleteFunc(waiting, func(o *order.Order) bool { return o.State != wire.OrderWaiting })
	for group := range slices.Chunk(waiting, cleanupGroupSize) {
		n, err := updateWithResult(ctx, s, func(t *tx) (int, error) { return s.endGroup(t, batch, group, now, end) })
		if err != nil {
			return total, err
		}
		total += n
	}
	return total, err
}

func (s *Core) endGroup(t *tx, batch uint64, group []*order.Order, now time.Time, end func(*order.Batch, *order.Order) []audit.Event) (ended int, err error) {
	b, err := s.batchCacheOf(t).byNumber(batch)
	if b == nil {
		return 0, err
	}

	if _, err := prefetchQueues(t, machinesOf(group)); err != nil {
		return 0, err
	}

	var numbers []uint64
	for _, o := range group {
		numbers = append(numbers, o.Number)
	}

	orders, err := ordersAt(t, numbers) // read them again, because they can have changed since the snapshot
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
		if err := errors.Join(s.putOrder(t, o, events...), s.refreshQueueSummary(t, o.Machine)); err != nil {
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
		out.batch, err = s.closeBatch(t, submitter, id, out.by, now)
		return out, err
	})
	if err != nil {
		return out, err
	}

	if found.batch.FullyVisibleTo(found.by) {
		out.Cancelled, err = s.cancelWaitingOrders(ctx, found.batch.Number, now)
	} else {
		out.Cancelled, err = s.endWaiting(ctx, found.batch.Number, now, func(_ *order.Batch, o *order.Order) []audit.Event {
			if !o.VisibleTo(found.by) {
				return nil
			}
			return o.Withdraw("", by.Actor, now)
		})
	}
	if err != nil {
		return out, err
	}

	v, _, err := s.viewBatch(ctx, found.batch.Number, found.by, now)
	if err == nil && v.Counts.All == 0 {
		err = store.ErrNotFound
	}

	out.Running = v.Counts.States[wire.OrderClaimed] + v.Counts.States[wire.OrderRunning]
	return out, err
}

// closeBatch returns a batch, and closes it if the person may see all of it.
func (s *Core) closeBatch(t *tx, submitter, id string, by machine.Requester, now time.Time) (*order.Batch, error) {
	b, err := s.batchCacheOf(t).byID(submitter, id)
	switch {
	case err != nil:
		return nil, err
	case b == nil, !b.FullyVisibleTo(by) && !slices.Contains(b.Owners, by.Person):
		return nil, store.ErrNotFound
	case !b.FullyVisibleTo(by):
		return b, nil
	}

	events := b.Cancel(by, now)
	if len(events) > 0 {
		t.cache.changed[b.Number] = true
	}

	return b, t.Append(events...)
}
