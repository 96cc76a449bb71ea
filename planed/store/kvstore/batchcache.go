package kvstore

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// batchCache holds the batches that one operation uses, so that each is read, reviewed and written once. In a transaction,
// transact writes the changed batches at the end. In a snapshot, the changes only make the result correct, and
// batchCache.staleBatches names the batches that a transaction should update.
type batchCache struct {
	Reader
	storeOpenedAt           time.Time                // see order.Order.IsSilent
	onUnrecordedOrderChange func(*order.Order) error // takes note of an order that a planed without batches has changed
	batches                 map[uint64]*order.Batch  // nil for a batch that does not exist
	inFlightReviewed        map[uint64]bool
	dirtyBatches            map[uint64]bool
	needsReconcile          map[uint64]bool // batches with an order that is unnoted, or that waits although the batch is closed
	newlyFailed             []*order.Batch  // the batches that have failed in this operation
	pendingAuditEvents      []audit.Event   // from reconciling the batches
	latestTimeSeen          time.Time       // the time of the operation, as far as a review or the end of an order has shown it

	heldForHealth map[wire.ReleaseMark]bool // see isHeldForHealth
	machineRows   map[string]*machine.Row   // see loadMachineRows
}

// newSnapshotBatchCache returns the cache for a snapshot.
func (s *Core) newSnapshotBatchCache(t Reader) *batchCache {
	b := &batchCache{Reader: t, storeOpenedAt: s.backend.Epoch().StoreOpenedAt, batches: map[uint64]*order.Batch{},
		inFlightReviewed: map[uint64]bool{}, dirtyBatches: map[uint64]bool{}, needsReconcile: map[uint64]bool{}, heldForHealth: map[wire.ReleaseMark]bool{},
		machineRows: map[string]*machine.Row{}}
	b.onUnrecordedOrderChange = func(o *order.Order) error {
		_, err := b.applyOrderChangeToBatch(o)
		return err
	}
	return b
}

// batchCacheOf returns the cache of a transaction.
func (s *Core) batchCacheOf(t *tx) *batchCache {
	if t.batchCache == nil {
		t.batchCache = s.newSnapshotBatchCache(t.Tx)
		t.batchCache.onUnrecordedOrderChange = func(o *order.Order) error { return s.putOrderStateChange(t, o) }
	}
	return t.batchCache
}

// staleBatches returns the batches whose records, or whose orders, are behind what the cache knows.
func (b *batchCache) staleBatches() []uint64 {
	return slices.AppendSeq(slices.Collect(maps.Keys(b.dirtyBatches)), maps.Keys(b.needsReconcile))
}

func batchIDKey(submitter, id string) []byte { return []byte(id + "/" + submitter) }

func batchOrderKey(batch uint64, machine string) []byte { return append(SeqKey(batch), machine...) }

func decodeBatch(number, v []byte) (*order.Batch, error) {
	if len(number) != 8 {
		return nil, errors.New("the key of a batch is damaged")
	}
	b := &order.Batch{FirstOrderNumber: binary.BigEndian.Uint64(number)}
	if err := json.Unmarshal(v, b); err != nil {
		return nil, fmt.Errorf("cannot read batch %d: %s", b.FirstOrderNumber, err)
	}
	return b, nil
}

// byNumber returns nil if there is no such batch.
func (b *batchCache) byNumber(number uint64) (batch *order.Batch, err error) {
	batch, known := b.batches[number]
	if known || number == 0 {
		return batch, nil
	}
	if v := b.Get(Batches, SeqKey(number)); v != nil {
		if batch, err = decodeBatch(SeqKey(number), v); err != nil {
			return nil, err
		}
	}
	b.batches[number] = batch
	return batch, nil
}

// byID returns a person's batch with this ID, or nil.
func (b *batchCache) byID(submitter, id string) (*order.Batch, error) {
	number := b.Get(BatchIDs, batchIDKey(submitter, id))
	if len(number) != 8 {
		return nil, nil
	}
	return b.byNumber(binary.BigEndian.Uint64(number))
}

// currentBatchOrder returns a machine's current order in a batch, or nil.
func currentBatchOrder(t Reader, batch uint64, machine string) (*order.Order, error) {
	number := t.Get(BatchOrders, batchOrderKey(batch, machine))
	if number == nil {
		return nil, nil
	}
	o, err := orderByNumberKey(t, number)
	if errors.Is(err, store.ErrNotFound) {
		return nil, nil
	}
	return o, err
}

// applyOrderChangeToBatch tells an order's batch that the order has changed.
func (b *batchCache) applyOrderChangeToBatch(o *order.Order) ([]audit.Event, error) {
	batch, err := b.byNumber(o.Extra.BatchNumber)
	if batch == nil {
		return nil, err
	}

	b.latestTimeSeen = order.Later(b.latestTimeSeen, o.EndedAt)
	open := batch.ClosedState == ""
	events := batch.RecordOrderChange(o, b.latestTimeSeen)
	if open && batch.ClosedState != "" {
		b.newlyFailed = append(b.newlyFailed, batch)
	}

	b.dirtyBatches[batch.FirstOrderNumber] = true
	return events, nil
}

// reconcileInFlight compares the orders in flight with their records, and finds out which machines are silent.
// Batch.PacingHoldReason is correct only afterwards.
func (b *batchCache) reconcileInFlight(batch *order.Batch, now time.Time) error {
	if b.inFlightReviewed[batch.FirstOrderNumber] {
		return nil
	}

	b.inFlightReviewed[batch.FirstOrderNumber] = true
	b.latestTimeSeen = order.Later(b.latestTimeSeen, now)
	var numbers []uint64
	for _, p := range batch.ClaimedOrders {
		numbers = append(numbers, p.OrderNumber)
	}

	b.PrefetchKeys(Orders, numberKeys(numbers))
	// Thousands of orders can be in flight, so decode only those that their machines do not have any more.
	numbers = slices.DeleteFunc(numbers, func(n uint64) bool {
		v := b.Get(Orders, SeqKey(n))
		return bytes.Contains(v, []byte(`"state":"running"`)) || bytes.Contains(v, []byte(`"state":"claimed"`))
	})

	returned, err := ordersByNumber(b, numbers)
	if err != nil {
		return err
	}

	for _, o := range returned {
		if err := b.onUnrecordedOrderChange(o); err != nil {
			return err
		}
	}

	b.PrefetchLeaseRenewals(batch.OrdersPastLease(now))
	if batch.UpdateSilence(b.LeaseRenewedAt, now, b.storeOpenedAt) {
		b.dirtyBatches[batch.FirstOrderNumber] = true
	}

	return b.refreshSlotHolds(batch, now)
}

// refreshSlotHolds compares the slot holds of a batch with the rows of their machines.
func (b *batchCache) refreshSlotHolds(batch *order.Batch, now time.Time) error {
	var machines []string
	for _, h := range batch.SlotHolds {
		machines = append(machines, h.Machine)
	}

	rows, err := b.Machines(machines)
	if err != nil {
		return err
	}

	open := batch.ClosedState == ""
	changed, events := batch.UpdateSlotHolds(rows, now, b.storeOpenedAt)
	if changed {
		b.dirtyBatches[batch.FirstOrderNumber] = true
	}
	if open && batch.ClosedState != "" {
		b.newlyFailed = append(b.newlyFailed, batch)
	}

	b.pendingAuditEvents = append(b.pendingAuditEvents, events...)
	return nil
}

// queueWithBatchState returns a machine's queue, with what the batches say about each order.
func (b *batchCache) queueWithBatchState(machine string, now time.Time) ([]order.QueueEntry, error) {
	queue, err := OpenOrdersOf(b, machine)
	if err != nil {
		return nil, err
	}

	if err := markHeldForRollback(b, queue); err != nil {
		return nil, err
	}

	var numbers []uint64
	for i := range queue {
		if n := queue[i].Extra.BatchNumber; n != 0 {
			numbers = append(numbers, n)
		}
	}

	b.PrefetchKeys(Batches, numberKeys(numbers))
	for i := range queue {
		e := &queue[i]
		batch, err := b.byNumber(e.Extra.BatchNumber)
		if err != nil {
			return nil, err
		}
		if batch == nil {
			continue
		}

		if err := b.reconcileInFlight(batch, now); err != nil {
			return nil, err
		}

		if e.NeedsBasisCheck() {
			if err := b.loadMachineRows(machine); err != nil {
				return nil, err
			}
			e.BasisConflicts = b.machineRows[machine] != nil && e.BasisConflictsWith(b.machineRows[machine])
		}

		if e.RespectsHealthHold() {
			if e.VersionUnhealthy, err = b.isHeldForHealth(*e.Extra.Release); err != nil {
				return nil, err
			}
		}

		e.InSmallBatch = batch.IsSmall()
		e.BatchFreesSlotSoon = batch.FreesSlotSoon(now)
		e.VersionEstimate = batch.VersionEstimate()
		e.BatchPollers = batch.PollersPerInterval()

		e.BatchClosed = batch.ClosedState != ""
		switch {
		case !e.BatchClosed:
			e.HoldReason = batch.PacingHoldReason()
		case !e.Claimed:
			e.HoldReason = wire.OrderBatchFailed
			b.needsReconcile[batch.FirstOrderNumber] = true
		}
	}

	order.ApplyReleaseRules(queue, now)
	return queue, nil
}

// loadMachineRows reads the rows that the cache does not have yet, in one query.
func (b *batchCache) loadMachineRows(machines ...string) error {
	missing := slices.DeleteFunc(slices.Clone(machines), func(id string) bool { return b.machineRows[id] != nil })
	if len(missing) == 0 {
		return nil
	}
	rows, err := b.Machines(missing)
	maps.Copy(b.machineRows, rows)
	return err
}

// fillSilenceInputs fills in what order.Order.IsSilent needs.
func (b *batchCache) fillSilenceInputs(orders []*order.Order, now time.Time) error {
	if err := b.fillAwaitedEvents(orders); err != nil {
		return err
	}

	occupying := slices.DeleteFunc(slices.Clone(orders), func(o *order.Order) bool { return !o.IsClaimedOrRunning() && o.AwaitedEvent == "" })
	var numbers, batches []uint64
	for _, o := range occupying {
		numbers, batches = append(numbers, o.SeqNumber), append(batches, o.Extra.BatchNumber)
	}

	b.PrefetchLeaseRenewals(numbers)
	b.PrefetchKeys(Batches, numberKeys(batches))
	for _, o := range occupying {
		o.LeaseRenewedAt = b.LeaseRenewedAt(o.SeqNumber)
		batch, err := b.byNumber(o.Extra.BatchNumber)
		if err != nil {
			return err
		}
		if batch == nil {
			continue
		}

		if err := b.reconcileInFlight(batch, now); err != nil {
			return err
		}
		o.FoundSilent = batch.IsOrderSilent(o.SeqNumber)
	}

	return nil
}

// fillAwaitedEvents sets Order.AwaitedEvent.
func (b *batchCache) fillAwaitedEvents(orders []*order.Order) error {
	expected := slices.DeleteFunc(slices.Clone(orders), func(o *order.Order) bool { return o.Extra.ReturnCondition == order.ReturnCondition{} })
	rows, err := b.Machines(uniqueMachineIDs(expected))
	for _, o := range expected {
		if r := rows[o.Machine]; r != nil && r.Deleted == nil {
			o.AwaitedEvent = o.Extra.ReturnCondition.AwaitedEvent(r, o.EndedAt)
		}
	}
	return err
}

// fillViewFields fills in what a view of these orders needs besides their records: when their machines last reported, and for
// what they wait.
func (b *batchCache) fillViewFields(orders []*order.Order, now time.Time) error {
	if err := b.fillSilenceInputs(orders, now); err != nil {
		return err
	}

	waiting := slices.DeleteFunc(slices.Clone(orders), func(o *order.Order) bool { return o.State != wire.OrderWaiting })
	if _, err := prefetchQueues(b, uniqueMachineIDs(waiting)); err != nil {
		return err
	}

	withBasis := slices.DeleteFunc(slices.Clone(waiting), func(o *order.Order) bool { return o.Extra.SignedBasis == nil })
	if err := b.loadMachineRows(uniqueMachineIDs(withBasis)...); err != nil {
		return err
	}

	var batches []uint64
	for _, o := range waiting {
		batches = append(batches, o.Extra.BatchNumber)
	}

	b.PrefetchKeys(Batches, numberKeys(batches))
	queues := map[string][]order.QueueEntry{}
	for _, o := range waiting {
		if queues[o.Machine] == nil {
			queue, err := b.queueWithBatchState(o.Machine, now)
			if err != nil {
				return err
			}
			queues[o.Machine] = queue
		}
		o.SetWaitReasons(queues[o.Machine], now)
	}

	return nil
}

// currentBatchOrders returns the current order of each machine of a batch.
func currentBatchOrders(t Reader, batch uint64) ([]*order.Order, error) {
	numbers, err := indexNumbersWithPrefix(t, BatchOrders, SeqKey(batch))
	if err != nil {
		return nil, err
	}
	return ordersByNumber(t, numbers)
}

// tallyVisibleOrders counts the current orders of a batch that a person may see.
func (b *batchCache) tallyVisibleOrders(batch *order.Batch, by machine.Requester, now time.Time) (order.Tally, error) {
	tally := order.NewTally()
	if err := b.reconcileInFlight(batch, now); err != nil {
		return tally, err
	}

	orders, err := currentBatchOrders(b, batch.FirstOrderNumber)
	if err != nil {
		return tally, err
	}

	if err := b.fillSilenceInputs(orders, now); err != nil {
		return tally, err
	}

	for _, o := range orders {
		awaitsWithdrawal := o.State == wire.OrderWaiting && batch.ClosedState != ""
		if o.IsBatchCountStale() || awaitsWithdrawal {
			b.needsReconcile[batch.FirstOrderNumber] = true
		}
		if o.VisibleTo(by) {
			tally.Add(o, now, b.storeOpenedAt)
		}
	}

	return tally, nil
}

// putChangedBatches writes the batches that a transaction has changed. It records the result of a batch whose last order has
// ended, and deletes a batch whose last order is gone.
func (s *Core) putChangedBatches(t *tx) error {
	for _, number := range slices.Sorted(maps.Keys(t.batchCache.dirtyBatches)) {
		b := t.batchCache.batches[number]
		if b.MachinesWithOrders == 0 {
			t.dropBatch(b)
			continue
		}

		if b.OpenOrders == 0 && b.Result == nil {
			now := order.Later(t.batchCache.latestTimeSeen, b.SubmittedAt)
			tally, err := t.batchCache.tallyVisibleOrders(b, machine.Requester{HasOwnerRole: true}, now)
			if err != nil {
				return err
			}
			t.AppendAudit(b.RecordResult(tally, now)...)
		}

		if err := t.updateReleaseGoodVersions(b); err != nil {
			return err
		}
		t.Put(Batches, SeqKey(number), mustJSON(b))
	}

	return t.AppendAudit(t.batchCache.pendingAuditEvents...)
}

func (t *tx) dropBatch(b *order.Batch) {
	t.Delete(Batches, SeqKey(b.FirstOrderNumber))
	t.Delete(BatchAbouts, SeqKey(b.FirstOrderNumber))
	// A later person with the submitter's name can have a batch with the same ID.
	if key := batchIDKey(b.Submitter, b.ID); bytes.Equal(t.Get(BatchIDs, key), SeqKey(b.FirstOrderNumber)) {
		t.Delete(BatchIDs, key)
	}
}
