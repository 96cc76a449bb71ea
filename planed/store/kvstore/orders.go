package kvstore

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// QueueSummary summarizes a machine's order queue, so that the store can answer a check-in without reading the queue.
type QueueSummary struct {
	Waiting, Claimed  uint16
	AnnounceAtCheckIn bool // see order.MayHaveOrderToAnnounce
}

// SummarizeQueue summarizes a machine's queue.
func SummarizeQueue(queue []order.QueueEntry) (q QueueSummary) {
	for _, e := range queue {
		switch {
		case !e.Claimed:
			q.Waiting++
		case !e.Extra.OpensRelay:
			q.Claimed++
		}
	}
	q.AnnounceAtCheckIn = order.MayHaveOrderToAnnounce(queue)
	return q
}

func orderIDKey(machine, id string) []byte { return []byte(machine + id) } // unique, because all machine IDs have the same length

func openOrderKey(machine string, number uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte(machine), number)
}

func decodeOrder(number, v []byte) (*order.Order, error) {
	o := &order.Order{SeqNumber: binary.BigEndian.Uint64(number)}
	if err := json.Unmarshal(v, o); err != nil {
		return nil, fmt.Errorf("cannot read order %d: %s", o.SeqNumber, err)
	}
	return o, nil
}

func numberKeys(numbers []uint64) [][]byte {
	keys := make([][]byte, len(numbers))
	for i, n := range numbers {
		keys[i] = SeqKey(n)
	}
	return keys
}

// orderExtraByNumber returns the extra fields of an order. They are zero if it has none.
func orderExtraByNumber(t Reader, number uint64) (order.Extra, error) {
	extra, _, err := getRecord[order.Extra](t, OrderExtras, string(SeqKey(number)))
	return extra, err
}

func orderByNumberKey(t Reader, number []byte) (*order.Order, error) {
	v := t.Get(Orders, number)
	if v == nil {
		return nil, store.ErrNotFound
	}
	o, err := decodeOrder(number, v)
	if err != nil {
		return nil, err
	}
	extra, err := orderExtraByNumber(t, o.SeqNumber)
	o.AttachExtra(extra)
	return o, err
}

// prefetchOrders prepares calls of orderByNumberKey.
func prefetchOrders(t Reader, keys [][]byte) {
	t.PrefetchKeys(Orders, keys)
	t.PrefetchKeys(OrderExtras, keys)
}

// ordersByNumber reads orders in a few round trips. It omits those whose records were deleted.
func ordersByNumber(t Reader, numbers []uint64) (all []*order.Order, err error) {
	keys := numberKeys(numbers)
	prefetchOrders(t, keys)
	for _, key := range keys {
		o, err := orderByNumberKey(t, key)
		if errors.Is(err, store.ErrNotFound) {
			continue
		}
		if err != nil {
			return nil, err
		}
		all = append(all, o)
	}

	return all, nil
}

// prefetchIndexedOrders reads the records that an index has for these keys, and prepares calls of orderByNumberKey for them.
func prefetchIndexedOrders(t Reader, index Table, keys [][]byte) {
	t.PrefetchKeys(index, keys)
	var numbers [][]byte
	for _, key := range keys {
		if number := t.Get(index, key); number != nil {
			numbers = append(numbers, number)
		}
	}
	prefetchOrders(t, numbers)
}

// orderByID returns the order with this ID, or ErrNotFound.
func orderByID(t Reader, machine, id string) (*order.Order, error) {
	number := t.Get(OrderIDs, orderIDKey(machine, id))
	if !wire.IsMachineID(machine) || number == nil {
		return nil, store.ErrNotFound
	}
	return orderByNumberKey(t, number)
}

// EachOpenOrder calls f for every unfinished order of a machine, the oldest first. If machine is empty, it visits
// the orders of all machines. The entries lack their extra fields.
func EachOpenOrder(t Reader, machine string, f func(machine string, e order.QueueEntry) error) error {
	return t.Scan(OpenOrders, Range{Prefix: []byte(machine)}, func(k, v []byte) error {
		machine, e, err := DecodeOpenOrder(k, v)
		if err != nil {
			return err
		}
		return f(machine, e)
	})
}

// attachExtras completes entries that EachOpenOrder has read.
func attachExtras(t Reader, entries []order.QueueEntry) error {
	t.PrefetchKeys(OrderExtras, queueEntryOrderKeys(entries))
	for i := range entries {
		extra, err := orderExtraByNumber(t, entries[i].OrderNumber)
		if err != nil {
			return err
		}
		entries[i].AttachExtra(extra)
	}
	return nil
}

func queueEntryOrderKeys(entries []order.QueueEntry) [][]byte {
	keys := make([][]byte, len(entries))
	for i := range entries {
		keys[i] = SeqKey(entries[i].OrderNumber)
	}
	return keys
}

// OpenOrdersOf returns the unfinished orders of a machine with their extra fields, the oldest first.
func OpenOrdersOf(t Reader, machine string) (queue []order.QueueEntry, err error) {
	err = EachOpenOrder(t, machine, func(_ string, e order.QueueEntry) error {
		queue = append(queue, e)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return queue, attachExtras(t, queue)
}

// prefetchQueues prepares calls of OpenOrdersOf, and returns the keys of the orders in the queues.
func prefetchQueues(t Reader, machines []string) (keys [][]byte, err error) {
	machines = slices.Compact(slices.Sorted(slices.Values(machines)))
	prefixes := make([][]byte, len(machines))
	for i, id := range machines {
		prefixes[i] = []byte(id)
	}

	t.PrefetchPrefixes(OpenOrders, prefixes)
	t.PrefetchPrefixes(Recalls, prefixes)
	for _, id := range machines {
		err := EachOpenOrder(t, id, func(_ string, e order.QueueEntry) error {
			keys = append(keys, SeqKey(e.OrderNumber))
			return nil
		})
		if err != nil {
			return nil, err
		}
	}

	t.PrefetchKeys(OrderExtras, keys)
	return keys, nil
}

// refreshQueueSummary updates the summary of a machine's queue. Call it after the last change to that queue.
func (s *Core) refreshQueueSummary(t *tx, machine string) error {
	queue, err := OpenOrdersOf(t.Tx, machine)
	if err != nil {
		return err
	}
	queued, err := SummarizeWithRecalls(t.Tx, machine, queue)
	t.SetQueueSummary(machine, queued)
	return err
}

// SummarizeWithRecalls is like SummarizeQueue, but also announces the questions about a machine's former orders.
func SummarizeWithRecalls(t Reader, machine string, queue []order.QueueEntry) (QueueSummary, error) {
	queued := SummarizeQueue(queue)
	asked, err := pendingRecalls(t, machine)
	queued.AnnounceAtCheckIn = queued.AnnounceAtCheckIn || len(asked) > 0
	return queued, err
}

// sealedOrderTable returns the table that has the order's encrypted text.
func sealedOrderTable(o *order.Order) Table {
	if o.Extra.NeedsBatchAwarePlane {
		return HiddenOrders
	}
	return SealedOrders
}

// putOrderAndExtra writes an order and its extra fields, and nothing that is derived from them.
func (t *tx) putOrderAndExtra(o *order.Order) {
	stored := o.ForStorage()
	t.Put(Orders, SeqKey(o.SeqNumber), mustJSON(stored))
	t.putExtra(o.SeqNumber, stored.Extra)
}

func (t *tx) putExtra(number uint64, extra order.Extra) {
	t.Put(OrderExtras, SeqKey(number), mustJSON(extra))
}

// putOrderStateChange writes an order whose state or owner has changed, and the events of that change. It tells the order's batch.
// If the order has ended, putOrderStateChange deletes the encrypted text.
func (s *Core) putOrderStateChange(t *tx, o *order.Order, events ...audit.Event) error {
	ofBatch, err := s.batchCacheOf(t).applyOrderChangeToBatch(o)
	if err != nil {
		return err
	}

	t.putOrderAndExtra(o)
	open := openOrderKey(o.Machine, o.SeqNumber)
	was := t.Get(OpenOrders, open) != nil
	switch {
	case !o.Ended():
		entry, _ := o.QueueEntry().MarshalBinary() // never fails
		t.Put(OpenOrders, open, entry)
		if !was {
			t.AdjustQueueUsage(o.Submitter, o.SealedSize)
		}
		return t.AppendAudit(slices.Concat(events, ofBatch)...)
	case was:
		t.Delete(OpenOrders, open)
		t.AdjustQueueUsage(o.Submitter, -o.SealedSize)
	}

	t.Delete(sealedOrderTable(o), SeqKey(o.SeqNumber))
	if o.Code == wire.OrderReplaced {
		t.unindexReleaseOrder(o.SeqNumber, o.Extra)
	}
	if was && (o.MayHaveRunBeforeRestore() || needsRecallRecord(o)) {
		t.Put(Recalls, open, []byte(o.ID))
	}
	if o.Extra.StopStatus == wire.StopSent {
		t.Delete(OrderStops, open)
	}

	t.SetLeaseRenewedAt(o.SeqNumber, time.Time{})
	return t.AppendAudit(slices.Concat(events, ofBatch)...)
}

// withPersonCreatedAt returns the caller with PersonCreatedAt filled in.
func withPersonCreatedAt(t Reader, by machine.Requester) (machine.Requester, error) {
	p, _, err := getRecord[personRecord](t, Persons, by.Person)
	by.PersonCreatedAt = p.CreatedAt
	return by, err
}

// verifyCaller checks that the caller's session or token is still valid, and fills in PersonCreatedAt.
func (t *tx) verifyCaller(by machine.Requester) (machine.Requester, error) {
	if err := t.checkSessionValid(by.SessionDigest); err != nil {
		return by, err
	}
	return withPersonCreatedAt(t, by)
}
