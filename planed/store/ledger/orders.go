package ledger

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

// Queued summarizes a machine's order queue, so that the store can answer a check-in without reading the queue.
type Queued struct {
	Waiting, Claimed uint16
	Announce         bool // see order.Waiting
}

// QueuedOf summarizes a machine's queue.
func QueuedOf(queue []order.Entry) (q Queued) {
	for _, e := range queue {
		switch {
		case !e.Claimed:
			q.Waiting++
		case !e.Extra.Relay:
			q.Claimed++
		}
	}
	q.Announce = order.Waiting(queue)
	return q
}

func orderKey(machine, id string) []byte { return []byte(machine + id) } // unique, because all machine IDs have the same length

func openKey(machine string, number uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte(machine), number)
}

func decodeOrder(number, v []byte) (*order.Order, error) {
	o := &order.Order{Number: binary.BigEndian.Uint64(number)}
	if err := json.Unmarshal(v, o); err != nil {
		return nil, fmt.Errorf("cannot read order %d: %s", o.Number, err)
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

// extraAt returns the extra fields of an order. They are zero if it has none.
func extraAt(t Reader, number uint64) (order.Extra, error) {
	extra, _, err := get[order.Extra](t, OrderExtras, string(SeqKey(number)))
	return extra, err
}

func orderAt(t Reader, number []byte) (*order.Order, error) {
	v := t.Get(Orders, number)
	if v == nil {
		return nil, store.ErrNotFound
	}
	o, err := decodeOrder(number, v)
	if err != nil {
		return nil, err
	}
	extra, err := extraAt(t, o.Number)
	o.AttachExtra(extra)
	return o, err
}

// prefetchOrders prepares calls of orderAt.
func prefetchOrders(t Reader, keys [][]byte) {
	t.PrefetchKeys(Orders, keys)
	t.PrefetchKeys(OrderExtras, keys)
}

// ordersAt reads orders in a few round trips. It omits those whose records were deleted.
func ordersAt(t Reader, numbers []uint64) (all []*order.Order, err error) {
	keys := numberKeys(numbers)
	prefetchOrders(t, keys)
	for _, key := range keys {
		o, err := orderAt(t, key)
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

// prefetchTargets reads the records that an index has for these keys, and prepares calls of orderAt for them.
func prefetchTargets(t Reader, index Table, keys [][]byte) {
	t.PrefetchKeys(index, keys)
	var numbers [][]byte
	for _, key := range keys {
		if number := t.Get(index, key); number != nil {
			numbers = append(numbers, number)
		}
	}
	prefetchOrders(t, numbers)
}

// orderOf returns the order with this ID, or ErrNotFound.
func orderOf(t Reader, machine, id string) (*order.Order, error) {
	number := t.Get(OrderIDs, orderKey(machine, id))
	if !wire.IsMachineID(machine) || number == nil {
		return nil, store.ErrNotFound
	}
	return orderAt(t, number)
}

// EachOpen calls f for every unfinished order of a machine, the oldest first. If machine is empty, it visits
// the orders of all machines. The entries lack their extra fields.
func EachOpen(t Reader, machine string, f func(machine string, e order.Entry) error) error {
	return t.Scan(OpenOrders, Range{Prefix: []byte(machine)}, func(k, v []byte) error {
		machine, e, err := DecodeOpen(k, v)
		if err != nil {
			return err
		}
		return f(machine, e)
	})
}

// attachExtras completes entries that EachOpen has read.
func attachExtras(t Reader, entries []order.Entry) error {
	t.PrefetchKeys(OrderExtras, entryKeys(entries))
	for i := range entries {
		extra, err := extraAt(t, entries[i].Number)
		if err != nil {
			return err
		}
		entries[i].AttachExtra(extra)
	}
	return nil
}

func entryKeys(entries []order.Entry) [][]byte {
	keys := make([][]byte, len(entries))
	for i := range entries {
		keys[i] = SeqKey(entries[i].Number)
	}
	return keys
}

// QueueOf returns the unfinished orders of a machine with their extra fields, the oldest first.
func QueueOf(t Reader, machine string) (queue []order.Entry, err error) {
	err = EachOpen(t, machine, func(_ string, e order.Entry) error {
		queue = append(queue, e)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return queue, attachExtras(t, queue)
}

// prefetchQueues prepares calls of QueueOf, and returns the keys of the orders in the queues.
func prefetchQueues(t Reader, machines []string) (keys [][]byte, err error) {
	machines = slices.Compact(slices.Sorted(slices.Values(machines)))
	prefixes := make([][]byte, len(machines))
	for i, id := range machines {
		prefixes[i] = []byte(id)
	}

	t.PrefetchPrefixes(OpenOrders, prefixes)
	t.PrefetchPrefixes(Recalls, prefixes)
	for _, id := range machines {
		err := EachOpen(t, id, func(_ string, e order.Entry) error {
			keys = append(keys, SeqKey(e.Number))
			return nil
		})
		if err != nil {
			return nil, err
		}
	}

	t.PrefetchKeys(OrderExtras, keys)
	return keys, nil
}

// requeue updates the summary of a machine's queue. Call it after the last change to that queue.
func (s *Ledger) requeue(t *tx, machine string) error {
	queue, err := QueueOf(t.Tx, machine)
	if err != nil {
		return err
	}
	queued, err := Summarize(t.Tx, machine, queue)
	t.Requeue(machine, queued)
	return err
}

// Summarize is like QueuedOf, but also announces the questions about a machine's former orders.
func Summarize(t Reader, machine string, queue []order.Entry) (Queued, error) {
	queued := QueuedOf(queue)
	asked, err := recalled(t, machine)
	queued.Announce = queued.Announce || len(asked) > 0
	return queued, err
}

// sealedTable returns the table that has the order's encrypted text.
func sealedTable(o *order.Order) Table {
	if o.Extra.NeedsBatches {
		return HiddenOrders
	}
	return SealedOrders
}

// putRecords writes an order and its extra fields, and nothing that is derived from them.
func (t *tx) putRecords(o *order.Order) {
	stored := o.Stored()
	t.Put(Orders, SeqKey(o.Number), mustJSON(stored))
	t.putExtra(o.Number, stored.Extra)
}

func (t *tx) putExtra(number uint64, extra order.Extra) {
	t.Put(OrderExtras, SeqKey(number), mustJSON(extra))
}

// putOrder writes an order whose state or owner has changed, and the events of that change. It tells the order's batch.
// If the order has ended, putOrder deletes the encrypted text.
func (s *Ledger) putOrder(t *tx, o *order.Order, events ...audit.Event) error {
	ofBatch, err := s.batchCacheOf(t).note(o)
	if err != nil {
		return err
	}

	t.putRecords(o)
	open := openKey(o.Machine, o.Number)
	was := t.Get(OpenOrders, open) != nil
	switch {
	case !o.Ended():
		entry, _ := o.Entry().MarshalBinary() // never fails
		t.Put(OpenOrders, open, entry)
		if !was {
			t.Hold(o.Submitter, o.Size)
		}
		return t.Append(slices.Concat(events, ofBatch)...)
	case was:
		t.Delete(OpenOrders, open)
		t.Hold(o.Submitter, -o.Size)
	}

	t.Delete(sealedTable(o), SeqKey(o.Number))
	if o.Code == wire.OrderReplaced {
		t.unlistVersion(o.Number, o.Extra)
	}
	if was && (o.MayHaveRun() || needsWitness(o)) {
		t.Put(Recalls, open, []byte(o.ID))
	}
	if o.Extra.Stop == wire.StopSent {
		t.Delete(OrderStops, open)
	}

	t.Renew(o.Number, time.Time{})
	return t.Append(slices.Concat(events, ofBatch)...)
}

// joined returns the caller with By.Joined filled in.
func joined(t Reader, by machine.By) (machine.By, error) {
	p, _, err := get[personRecord](t, Persons, by.Person)
	by.Joined = p.CreatedAt
	return by, err
}

// caller checks that the caller's session or token is still valid, and fills in By.Joined.
func (t *tx) caller(by machine.By) (machine.By, error) {
	if err := t.live(by.Session); err != nil {
		return by, err
	}
	return joined(t, by)
}
