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
	storeOpenedAt time.Time                // see order.Order.IsSilent
	putOrder      func(*order.Order) error // takes note of an order that a planed without batches has changed
	batches       map[uint64]*order.Batch  // nil for a batch that does not exist
	reviewed      map[uint64]bool
	changed       map[uint64]bool
	needsCatchUp  map[uint64]bool // batches with an order that is unnoted, or that waits although the batch is closed
	failed        []*order.Batch  // the batches that have failed in this operation
	events        []audit.Event   // of the reviews
	now           time.Time       // the time of the operation, as far as a review or the end of an order has shown it

	unhealthy map[wire.ReleaseMark]bool // see isHeldForHealth
	rows      map[string]*machine.Row   // see loadRows
}

// newBatchCache returns the cache for a snapshot.
func (s *Core) newBatchCache(t Reader) *batchCache {
	b := &batchCache{Reader: t, storeOpenedAt: s.backend.Epoch().OpenedAt, batches: map[uint64]*order.Batch{},
		reviewed: map[uint64]bool{}, changed: map[uint64]bool{}, needsCatchUp: map[uint64]bool{}, unhealthy: map[wire.ReleaseMark]bool{},
		rows: map[string]*machine.Row{}}
	b.putOrder = func(o *order.Order) error {
		_, err := b.recordOrderChange(o)
		return err
	}
	return b
}

// batchCacheOf returns the cache of a transaction.
func (s *Core) batchCacheOf(t *tx) *batchCache {
	if t.cache == nil {
		t.cache = s.newBatchCache(t.Tx)
		t.cache.putOrder = func(o *order.Order) error { return s.putOrder(t, o) }
	}
	return t.cache
}

// staleBatches returns the batches whose records, or whose orders, are behind what the cache knows.
func (b *batchCache) staleBatches() []uint64 {
	return slices.AppendSeq(slices.Collect(maps.Keys(b.changed)), maps.Keys(b.needsCatchUp))
}

func batchKey(submitter, id string) []byte { return []byte(id + "/" + submitter) }

func batchOrderKey(batch uint64, machine string) []byte { return append(SeqKey(batch), machine...) }

func decodeBatch(number, v []byte) (*order.Batch, error) {
	if len(number) != 8 {
		return nil, errors.New("the key of a batch is damaged")
	}
	b := &order.Batch{Number: binary.BigEndian.Uint64(number)}
	if err := json.Unmarshal(v, b); err != nil {
		return nil, fmt.Errorf("cannot read batch %d: %s", b.Number, err)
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
	number := b.Get(BatchIDs, batchKey(submitter, id))
	if len(number) != 8 {
		return nil, nil
	}
	return b.byNumber(binary.BigEndian.Uint64(number))
}

// currentOrder returns a machine's current order in a batch, or nil.
func currentOrder(t Reader, batch uint64, machine string) (*order.Order, error) {
	number := t.Get(BatchOrders, batchOrderKey(batch, machine))
	if number == nil {
		return nil, nil
	}
	o, err := orderAt(t, number)
	if errors.Is(err, store.ErrNotFound) {
		return nil, nil
	}
	return o, err
}

// recordOrderChange tells an order's batch that the order has changed.
func (b *batchCache) recordOrderChange(o *order.Order) ([]audit.Event, error) {
	batch, err := b.byNumber(o.Extra.BatchNumber)
	if batch == nil {
		return nil, err
	}

	b.now = order.Later(b.now, o.EndedAt)
	open := batch.Closed == ""
	events := batch.RecordOrderChange(o, b.now)
	if open && batch.Closed != "" {
		b.failed = append(b.failed, batch)
	}

	b.changed[batch.Number] = true
	return events, nil
}

// reviewInFlight compares the orders in flight with their records, and finds out which machines are silent. Batch.HoldReason is
// correct only afterwards.
func (b *batchCache) reviewInFlight(batch *order.Batch, now time.Time) error {
	if b.reviewed[batch.Number] {
		return nil
	}

	b.reviewed[batch.Number] = true
	b.now = order.Later(b.now, now)
	var numbers []uint64
	for _, p := range batch.ClaimedOrders {
		numbers = append(numbers, p.Number)
	}

	b.PrefetchKeys(Orders, numberKeys(numbers))
	// Thousands of orders can be in flight, so decode only those that their machines do not have any more.
	numbers = slices.DeleteFunc(numbers, func(n uint64) bool {
		v := b.Get(Orders, SeqKey(n))
		return bytes.Contains(v, []byte(`"state":"running"`)) || bytes.Contains(v, []byte(`"state":"claimed"`))
	})

	returned, err := ordersAt(b, numbers)
	if err != nil {
		return err
	}

	for _, o := range returned {
		if err := b.putOrder(o); err != nil {
			return err
		}
	}

	b.PrefetchRenewals(batch.OverdueOrders(now))
	if batch.UpdateSilence(b.RenewedAt, now, b.storeOpenedAt) {
		b.changed[batch.Number] = true
	}

	return b.refreshHolds(batch, now)
}

// refreshHolds compares the holds of a batch with the rows of their machines.
func (b *batchCache) refreshHolds(batch *order.Batch, now time.Time) error {
	var machines []string
	for _, h := range batch.Holds {
		machines = append(machines, h.Machine)
	}

	rows, err := b.Machines(machines)
	if err != nil {
		return err
	}

	open := batch.Closed == ""
	changed, events := batch.UpdateHolds(rows, now, b.storeOpenedAt)
	if changed {
		b.changed[batch.Number] = true
	}
	if open && batch.Closed != "" {
		b.failed = append(b.failed, batch)
	}

	b.events = append(b.events, events...)
	return nil
}

// pacedQueue returns a machine's queue, with what the batches say about each order.
func (b *batchCache) pacedQueue(machine string, now time.Time) ([]order.QueueEntry, error) {
	queue, err := QueueOf(b, machine)
	if err != nil {
		return nil, err
	}

	if err := markRolledBack(b, queue); err != nil {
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

		if err := b.reviewInFlight(batch, now); err != nil {
			return nil, err
		}

		if e.HasBasis() {
			if err := b.loadRows(machine); err != nil {
				return nil, err
			}
			e.BasisConflicts = b.rows[machine] != nil && e.ConflictsWith(b.rows[machine])
		}

		if e.RespectsHealthHold() {
			if e.Unhealthy, err = b.isHeldForHealth(*e.Extra.Release); err != nil {
				return nil, err
			}
		}

		e.InSmallBatch = batch.IsSmall()
		e.FreesSlotSoon = batch.FreesSlotSoon(now)
		e.VersionEstimate = batch.VersionEstimate()
		e.Pollers = batch.Pollers()

		e.BatchClosed = batch.Closed != ""
		switch {
		case !e.BatchClosed:
			e.HoldReason = batch.HoldReason()
		case !e.Claimed:
			e.HoldReason = wire.OrderBatchFailed
			b.needsCatchUp[batch.Number] = true
		}
	}

	order.ApplyReleaseRules(queue, now)
	return queue, nil
}

// loadRows reads the rows that the cache does not have yet, in one query.
func (b *batchCache) loadRows(machines ...string) error {
	missing := slices.DeleteFunc(slices.Clone(machines), func(id string) bool { return b.rows[id] != nil })
	if len(missing) == 0 {
		return nil
	}
	rows, err := b.Machines(missing)
	maps.Copy(b.rows, rows)
	return err
}

// fillSilenceInputs fills in what order.Order.IsSilent needs.
func (b *batchCache) fillSilenceInputs(orders []*order.Order, now time.Time) error {
	if err := b.findAwaited(orders); err != nil {
		return err
	}

	occupying := slices.DeleteFunc(slices.Clone(orders), func(o *order.Order) bool { return !o.IsHeldByMachine() && o.Awaits == "" })
	var numbers, batches []uint64
	for _, o := range occupying {
		numbers, batches = append(numbers, o.Number), append(batches, o.Extra.BatchNumber)
	}

	b.PrefetchRenewals(numbers)
	b.PrefetchKeys(Batches, numberKeys(batches))
	for _, o := range occupying {
		o.RenewedAt = b.RenewedAt(o.Number)
		batch, err := b.byNumber(o.Extra.BatchNumber)
		if err != nil {
			return err
		}
		if batch == nil {
			continue
		}

		if err := b.reviewInFlight(batch, now); err != nil {
			return err
		}
		o.FoundSilent = batch.IsOrderSilent(o.Number)
	}

	return nil
}

// findAwaited sets Order.Awaits.
func (b *batchCache) findAwaited(orders []*order.Order) error {
	expected := slices.DeleteFunc(slices.Clone(orders), func(o *order.Order) bool { return o.Extra.Return == order.ReturnCondition{} })
	rows, err := b.Machines(machinesOf(expected))
	for _, o := range expected {
		if r := rows[o.Machine]; r != nil && r.Deleted == nil {
			o.Awaits = o.Extra.Return.Awaits(r, o.EndedAt)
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
	if _, err := prefetchQueues(b, machinesOf(waiting)); err != nil {
		return err
	}

	withBasis := slices.DeleteFunc(slices.Clone(waiting), func(o *order.Order) bool { return o.Extra.Basis == nil })
	if err := b.loadRows(machinesOf(withBasis)...); err != nil {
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
			queue, err := b.pacedQueue(o.Machine, now)
			if err != nil {
				return err
			}
			queues[o.Machine] = queue
		}
		o.SetWaitReasons(queues[o.Machine], now)
	}

	return nil
}

// currentOrders returns the current order of each machine of a batch.
func currentOrders(t Reader, batch uint64) ([]*order.Order, error) {
	numbers, err := numbersUnder(t, BatchOrders, SeqKey(batch))
	if err != nil {
		return nil, err
	}
	return ordersAt(t, numbers)
}

// tally counts the current orders of a batch that a person may see.
func (b *batchCache) tally(batch *order.Batch, by machine.Requester, now time.Time) (order.Tally, error) {
	tally := order.NewTally()
	if err := b.reviewInFlight(batch, now); err != nil {
		return tally, err
	}

	orders, err := currentOrders(b, batch.Number)
	if err != nil {
		return tally, err
	}

	if err := b.fillSilenceInputs(orders, now); err != nil {
		return tally, err
	}

	for _, o := range orders {
		if o.IsBatchStale() || (o.State == wire.OrderWaiting && batch.Closed != "") {
			b.needsCatchUp[batch.Number] = true
		}
		if o.VisibleTo(by) {
			tally.Add(o, now, b.storeOpenedAt)
		}
	}

	return tally, nil
}

// putBatches writes the batches that a transaction has changed. It records the result of a batch whose last order has
// ended, and deletes a batch whose last order is gone.
func (s *Core) putBatches(t *tx) error {
	for _, number := range slices.Sorted(maps.Keys(t.cache.changed)) {
		b := t.cache.batches[number]
		if b.Machines == 0 {
			t.dropBatch(b)
			continue
		}

		if b.Open == 0 && b.Result == nil {
			now := order.Later(t.cache.now, b.SubmittedAt)
			tally, err := t.cache.tally(b, machine.Requester{IsOwner: true}, now)
			if err != nil {
				return err
			}
			t.Append(b.Finish(tally, now)...)
		}

		if err := t.updateReleaseStatus(b); err != nil {
			return err
		}
		t.Put(Batches, SeqKey(number), mustJSON(b))
	}

	return t.Append(t.cache.events...)
}

func (t *tx) dropBatch(b *order.Batch) {
	t.Delete(Batches, SeqKey(b.Number))
	t.Delete(BatchAbouts, SeqKey(b.Number))
	// A later person with the submitter's name can have a batch with the same ID.
	if key := batchKey(b.Submitter, b.ID); bytes.Equal(t.Get(BatchIDs, key), SeqKey(b.Number)) {
		t.Delete(BatchIDs, key)
	}
}
