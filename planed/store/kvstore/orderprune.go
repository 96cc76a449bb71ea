package kvstore

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/order"
)

// expireAndPruneOrders ends waiting orders that have expired or must not be handed out. It also deletes the records of orders and
// batches that ended long ago. If it fails, Stats shows the error, and expireAndPruneOrders runs again in an hour.
func (s *Core) expireAndPruneOrders(ctx context.Context, now time.Time) {
	s.endMatchingOrders(ctx, staticOrderFilter(func(e order.QueueEntry) bool { return !e.Claimed && !now.Before(e.ExpiresAt) }),
		func(o *order.Order) []audit.Event { return o.Expire(now) })
	s.endMatchingOrders(ctx, lockedSubmitterFilter, func(o *order.Order) []audit.Event { return o.EndWithoutReport(wire.OrderPersonLocked, "plane", now) })
	s.cancelRevokedOrders(ctx, "", "plane", now)
	s.reconcileOpenBatches(ctx, now)
	s.removeInGroups(ctx, func(t *tx) (int, error) { return s.dropOldEndedOrders(t, now) })
	s.dropOrphanedExtras(ctx, now)
	s.removeInGroups(ctx, func(t *tx) (int, error) { return t.dropExpiredFastPolls(now) })
}

// reconcileOpenBatches calls reconcileBatch for each batch that has no result.
func (s *Core) reconcileOpenBatches(ctx context.Context, now time.Time) {
	open, _ := viewWithResult(ctx, s, func(t Reader) (numbers []uint64, err error) {
		err = t.Scan(Batches, Range{}, func(k, v []byte) error {
			if !bytes.Contains(v, []byte(`"result":`)) {
				numbers = append(numbers, binary.BigEndian.Uint64(k))
			}
			return nil
		})
		return numbers, err
	})
	s.reconcileBatches(ctx, open, now)
}

// dropOrphanedExtras deletes the extra fields of the orders whose records are gone, and takes these orders out of their
// batches. It is separate from dropOldEndedOrders because a planed without batches deletes records, too.
func (s *Core) dropOrphanedExtras(ctx context.Context, now time.Time) {
	orphans, _ := viewWithResult(ctx, s, func(t Reader) ([]uint64, error) { return orphanedExtras(t, now) })
	for group := range slices.Chunk(orphans, cleanupGroupSize) {
		s.update(ctx, func(t *tx) error {
			t.PrefetchKeys(OrderExtras, numberKeys(group))
			for _, number := range group {
				if err := s.dropOrphanedExtra(t, number); err != nil {
					return err
				}
			}
			return nil
		})
	}
}

func orphanedExtras(t Reader, now time.Time) (orphans []uint64, err error) {
	var old []uint64
	err = eachRecord(t, OrderExtras, func(k string, extra order.Extra) error {
		if age := now.Sub(extra.SubmitterNamedAt); age >= 0 && age < order.Retention { // as in dropOldEndedOrders
			return errStopScan
		}
		old = append(old, binary.BigEndian.Uint64([]byte(k)))
		return nil
	})
	if err != nil && !errors.Is(err, errStopScan) {
		return nil, err
	}

	for group := range slices.Chunk(old, orderPageSize) {
		t.PrefetchKeys(Orders, numberKeys(group))
		for _, number := range group {
			if t.Get(Orders, SeqKey(number)) == nil {
				orphans = append(orphans, number)
			}
		}
	}

	return orphans, nil
}

func (s *Core) dropOrphanedExtra(t *tx, number uint64) error {
	extra, err := orderExtraByNumber(t, number)
	if err != nil {
		return err
	}

	t.Delete(OrderExtras, SeqKey(number))
	t.Delete(HiddenOrders, SeqKey(number))
	t.unindexReleaseOrder(number, extra)
	t.Delete(OrderStops, openOrderKey(extra.Machine, number))
	t.Delete(Recalls, openOrderKey(extra.Machine, number))

	b, err := s.batchCacheOf(t).byNumber(extra.BatchNumber)
	if b == nil {
		return err
	}

	key := batchOrderKey(b.FirstOrderNumber, extra.Machine)
	current := bytes.Equal(t.Get(BatchOrders, key), SeqKey(number))
	if current {
		t.Delete(BatchOrders, key)
	}

	b.RemoveOrder(number, extra, current)
	t.batchCache.dirtyBatches[b.FirstOrderNumber] = true
	return nil
}

// dropExpiredFastPolls deletes the records in FastPolls that have no effect any more.
func (t *tx) dropExpiredFastPolls(now time.Time) (int, error) {
	var over [][]byte
	err := t.Scan(FastPolls, Range{}, func(k, v []byte) error {
		if len(over) == cleanupGroupSize {
			return errStopScan
		}
		if fastPollInterval(k, v, now) == order.IdlePollInterval {
			over = append(over, bytes.Clone(k))
		}
		return nil
	})
	if err != nil && !errors.Is(err, errStopScan) {
		return 0, err
	}

	for _, k := range over {
		t.Delete(FastPolls, k)
	}

	return len(over), nil
}

// lockedSubmitterFilter selects the waiting orders whose submitter is locked.
func lockedSubmitterFilter(t Reader) func(order.QueueEntry) bool {
	locked := map[string]bool{}
	eachRecord(t, Persons, func(name string, r personRecord) error { // on an error, the orders of persons not yet read stay waiting
		locked[name] = r.isLocked()
		return nil
	})
	return func(e order.QueueEntry) bool { return !e.Claimed && locked[e.Extra.EffectivePerson(e.Submitter)] }
}

// VoidUnfinishedOrders ends all unfinished orders of a restored store, because they may have been run or cancelled since
// the backup. It returns how many it ended.
func (s *Core) VoidUnfinishedOrders(ctx context.Context, actor string, now time.Time) (int, error) {
	return s.endMatchingOrders(ctx, staticOrderFilter(func(order.QueueEntry) bool { return true }),
		func(o *order.Order) []audit.Event { return o.VoidForRestore(actor, now) })
}

// dropOldEndedOrders deletes the records of orders that ended long ago. It keeps those that have published the latest version of a
// release, because it is possible that no member has seen their signed results yet.
func (s *Core) dropOldEndedOrders(t *tx, now time.Time) (int, error) {
	kept, err := latestVersionOrderNumbers(t)
	if err != nil {
		return 0, err
	}

	var old []*order.Order
	err = t.Scan(Orders, Range{}, func(k, v []byte) error {
		if len(k) == 8 && kept[binary.BigEndian.Uint64(k)] {
			return nil
		}

		o, err := decodeOrder(k, v)
		if err != nil {
			return err
		}

		// Stop at the first order that is too recent to delete, because all later orders are newer still. Do not
		// stop at a negative age, which only means that the clock was set back.
		age := now.Sub(o.SubmittedAt)
		isRecent := age >= 0 && age < order.Retention
		if isRecent || len(old) == cleanupGroupSize {
			return errStopScan
		}
		if o.Ended() && now.Sub(o.EndedAt) >= order.Retention {
			old = append(old, o)
		}

		return nil
	})
	if err != nil && !errors.Is(err, errStopScan) {
		return 0, err
	}

	for _, o := range old {
		t.Delete(Orders, SeqKey(o.SeqNumber))
		t.Delete(OrderIDs, orderIDKey(o.Machine, o.ID))
	}

	return len(old), nil
}

// VerifyOrders checks that each order is consistent with the ID index and with its machine's queue.
func VerifyOrders(ctx context.Context, t Reader, say func(string, ...any)) error {
	open := 0
	err := t.Scan(Orders, Range{}, func(k, v []byte) error {
		if err := ctx.Err(); err != nil {
			return err
		}

		o, err := decodeOrder(k, v)
		if err != nil {
			say("order: %s", err)
			return nil
		}

		if !bytes.Equal(t.Get(OrderIDs, orderIDKey(o.Machine, o.ID)), k) {
			say("the index entry for order %s on machine %s is missing or points to another order", o.ID, o.Machine)
		}

		queued := t.Get(OpenOrders, openOrderKey(o.Machine, o.SeqNumber)) != nil
		if queued {
			open++
		}
		if queued == o.Ended() {
			say("order %s on machine %s is %s, which contradicts the machine's queue", o.ID, o.Machine, o.State)
		}

		return nil
	})
	if err != nil {
		return err
	}

	n := 0
	if err := t.Scan(OpenOrders, Range{}, func(_, _ []byte) error { n++; return nil }); err != nil {
		return err
	}
	if n != open {
		say("the queues list %d orders, but only %d of them have a record", n, open)
	}

	return verifyBatches(ctx, t, say)
}

// verifyBatches checks that the numbers in each batch agree with the extra fields of its orders. It does not compare them with
// the orders' states, which a planed without batches changes on its own.
func verifyBatches(ctx context.Context, t Reader, say func(string, ...any)) error {
	open := map[uint64]int{}
	err := t.Scan(OrderExtras, Range{}, func(k, v []byte) error {
		var extra order.Extra
		if err := json.Unmarshal(v, &extra); err != nil {
			say("cannot read the terms of order %x: %s", k, err)
		}
		if extra.CountedAsOpen {
			open[extra.BatchNumber]++
		}
		return ctx.Err()
	})
	if err != nil {
		return err
	}

	err = t.Scan(Batches, Range{}, func(k, v []byte) error {
		b, err := decodeBatch(k, v)
		if err != nil {
			say("batch: %s", err)
			return nil
		}

		current, err := indexNumbersWithPrefix(t, BatchOrders, k)
		if err != nil {
			say("batch %s of %s: %s", b.ID, b.Submitter, err)
		}
		if len(current) != b.MachinesWithOrders || open[b.FirstOrderNumber] != b.OpenOrders {
			say("batch %s of %s counts %d machines and %d unfinished orders, but has %d and %d",
				b.ID, b.Submitter, b.MachinesWithOrders, b.OpenOrders, len(current), open[b.FirstOrderNumber])
		}

		delete(open, b.FirstOrderNumber)
		return ctx.Err()
	})
	if err == nil && len(open) > 0 {
		say("%d batches have unfinished orders, but no record", len(open))
	}

	return err
}
