package bolt

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// An order has up to four records. To keep them consistent, only submitOrder, putOrder and dropOrders change
// them:
//
//   - its order.Order, by number
//   - its number, by machine and ID
//   - its order.Entry in the queue of its machine, until it has ended
//   - its encrypted text, until it has ended
//
// A planed that predates orders can open the file too. It does not cancel orders when it locks a person or
// transfers a machine, so ClaimOrder checks for both cases again.
var (
	bucketOrder     = []byte("order")        // number → order.Order
	bucketOrderID   = []byte("order_id")     // machine ID and order ID → number
	bucketOpenOrder = []byte("open_order")   // machine ID and number → order.Entry
	bucketSealed    = []byte("sealed_order") // number → encrypted text
)

// orders is the in-memory state for all orders. The per-machine part that checks need is in hot.orders.
type orders struct {
	mu      sync.Mutex
	renewed map[uint64]time.Time // order number → when the machine last confirmed that it holds the order
	counts  store.OrderCounts
	bytes   map[string]int64 // size of the unfinished orders of each submitter
}

// queued is what a check needs to know about the orders of its machine.
type queued struct {
	waiting, claimed uint16
	announce         bool // tell the machine at its next check that an order is waiting
}

func queuedOf(queue []order.Entry) (q queued) {
	for _, e := range queue {
		if e.Claimed {
			q.claimed++
		} else {
			q.waiting++
		}
	}
	q.announce = q.waiting > 0 && order.Waiting(queue)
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

func orderAt(t *bbolt.Tx, number []byte) (*order.Order, error) {
	v := t.Bucket(bucketOrder).Get(number)
	if v == nil {
		return nil, store.ErrNotFound
	}
	return decodeOrder(number, v)
}

// orderOf returns the order with this ID, or ErrNotFound.
func orderOf(t *bbolt.Tx, machine, id string) (*order.Order, error) {
	number := t.Bucket(bucketOrderID).Get(orderKey(machine, id))
	if !wire.IsMachineID(machine) || number == nil {
		return nil, store.ErrNotFound
	}
	return orderAt(t, number)
}

// eachOpen calls f for every unfinished order of a machine, the oldest first. If machine is empty, it visits
// the orders of all machines.
func eachOpen(t *bbolt.Tx, machine string, f func(machine string, e order.Entry) error) error {
	c := t.Bucket(bucketOpenOrder).Cursor()
	for k, v := c.Seek([]byte(machine)); k != nil && bytes.HasPrefix(k, []byte(machine)); k, v = c.Next() {
		n := len(k) - 8
		e := order.Entry{Number: binary.BigEndian.Uint64(k[n:])}
		if err := e.UnmarshalBinary(v); err != nil {
			return err
		}
		if err := f(string(k[:n]), e); err != nil {
			return err
		}
	}
	return nil
}

func queueOf(t *bbolt.Tx, machine string) (queue []order.Entry, err error) {
	err = eachOpen(t, machine, func(_ string, e order.Entry) error {
		queue = append(queue, e)
		return nil
	})
	return queue, err
}

// loadOrders builds the in-memory order state from the file.
func (s *Store) loadOrders(t *bbolt.Tx) error {
	s.orders.renewed, s.orders.bytes = map[uint64]time.Time{}, map[string]int64{}
	queues := map[string][]order.Entry{}
	err := eachOpen(t, "", func(machine string, e order.Entry) error {
		queues[machine] = append(queues[machine], e)
		s.orders.bytes[e.Submitter] += e.Size
		s.orders.counts.Bytes += e.Size
		return nil
	})
	for machine, queue := range queues {
		s.warmOrders(machine, queuedOf(queue))
	}
	return err
}

// warmOrders updates memory after the queue of a machine has changed.
func (s *Store) warmOrders(machine string, q queued) {
	sh, h := s.hot(machine)
	defer sh.mu.Unlock()
	if h == nil {
		return
	}
	s.orders.mu.Lock()
	defer s.orders.mu.Unlock()
	s.orders.counts.Waiting += int(q.waiting) - int(h.orders.waiting)
	s.orders.counts.Claimed += int(q.claimed) - int(h.orders.claimed)
	h.orders = q
}

// requeue arranges for the in-memory summary of a machine's queue to be updated after the commit. Call it after
// the last change to that queue.
func (s *Store) requeue(t *tx, machine string) error {
	queue, err := queueOf(t.Tx, machine)
	if err != nil {
		return err
	}
	q := queuedOf(queue)
	t.after = append(t.after, func() { s.warmOrders(machine, q) })
	return nil
}

// putOrder writes an order. If the order has ended, putOrder deletes the encrypted text.
func (s *Store) putOrder(t *tx, o *order.Order) {
	number, open := seqKey(o.Number), openKey(o.Machine, o.Number)
	t.put(bucketOrder, number, mustJSON(o))
	was := t.Bucket(bucketOpenOrder).Get(open) != nil
	if !o.Ended() {
		entry, err := o.Entry().MarshalBinary()
		t.did(err)
		t.put(bucketOpenOrder, open, entry)
		if !was {
			s.hold(t, o.Submitter, o.Size)
		}
		return
	}
	if was {
		t.del(bucketOpenOrder, open)
		t.del(bucketSealed, number)
		s.hold(t, o.Submitter, -o.Size)
	}
	t.after = append(t.after, func() {
		s.orders.mu.Lock()
		defer s.orders.mu.Unlock()
		delete(s.orders.renewed, o.Number)
	})
}

// hold adds size to the total size of the submitter's unfinished orders. size is negative if an
// order ends.
func (s *Store) hold(t *tx, submitter string, size int64) {
	if t.held == nil {
		t.held = map[string]int64{}
		t.after = append(t.after, func() { s.keepHeld(t.held) })
	}
	t.held[submitter] += size
}

// held returns the size of the unfinished orders, including the changes of this transaction.
func (s *Store) held(t *tx, submitter string) order.Held {
	s.orders.mu.Lock()
	defer s.orders.mu.Unlock()
	h := order.Held{Plane: s.orders.counts.Bytes, Submitter: s.orders.bytes[submitter] + t.held[submitter]}
	for _, n := range t.held {
		h.Plane += n
	}
	return h
}

func (s *Store) keepHeld(changes map[string]int64) {
	s.orders.mu.Lock()
	defer s.orders.mu.Unlock()
	for submitter, n := range changes {
		s.orders.counts.Bytes += n
		if s.orders.bytes[submitter] += n; s.orders.bytes[submitter] == 0 {
			delete(s.orders.bytes, submitter)
		}
	}
}

// CountOrders implements store.Orders.
func (s *Store) CountOrders() store.OrderCounts {
	s.orders.mu.Lock()
	defer s.orders.mu.Unlock()
	return s.orders.counts
}

// recallOrder sets RenewedAt, the only field of an order that is not in the file.
func (s *Store) recallOrder(o *order.Order) *order.Order {
	s.orders.mu.Lock()
	defer s.orders.mu.Unlock()
	o.RenewedAt = s.orders.renewed[o.Number]
	return o
}

// SubmitOrder implements store.Orders.
func (s *Store) SubmitOrder(ctx context.Context, sub *wire.OrderSubmission, by machine.By, now time.Time) (*order.Order, bool, error) {
	type outcome struct {
		o       *order.Order
		created bool
	}
	out, err := doFor(ctx, s, func(t *tx) (out outcome, err error) {
		if err := t.live(by.Session); err != nil {
			return out, err
		}
		r, index, err := t.machine(sub.Machine)
		if err != nil {
			return out, err
		}
		if r.Deleted != nil {
			s.recall(r, index)
			return out, &store.GoneError{Deleted: r.Gone()}
		}
		out.o, err = orderOf(t.Tx, sub.Machine, sub.ID)
		switch {
		case err == nil && out.o.Content == sub.Content && out.o.Sees(by):
			return out, nil
		case err == nil:
			return out, order.ErrTaken
		case !errors.Is(err, store.ErrNotFound):
			return out, err
		}
		out = outcome{order.New(sub, by, r.Owner, now), true}
		return out, s.submitOrder(t, out.o, sub.Sealed, by, now)
	})
	if err != nil {
		return nil, false, err
	}
	return s.recallOrder(out.o), out.created, nil
}

func (s *Store) submitOrder(t *tx, o *order.Order, sealed []byte, by machine.By, now time.Time) error {
	var queue, over []order.Entry
	held := s.held(t, o.Submitter)
	err := eachOpen(t.Tx, o.Machine, func(_ string, e order.Entry) error {
		if e.Claimed || now.Before(e.ExpiresAt) {
			queue = append(queue, e)
			return nil
		}
		over = append(over, e)
		held.Plane -= e.Size
		if e.Submitter == o.Submitter {
			held.Submitter -= e.Size
		}
		return nil
	})
	if err != nil {
		return err
	}
	replaced, err := order.Admit(queue, o, by, held)
	if err != nil {
		return err
	}
	if o.Number, err = t.Bucket(bucketOrder).NextSequence(); err != nil {
		return err
	}
	number := seqKey(o.Number)
	t.put(bucketOrderID, orderKey(o.Machine, o.ID), number)
	t.put(bucketSealed, number, sealed)
	s.putOrder(t, o)
	t.append(o.Submitted(by))
	err = s.changeOrders(t, over, func(old *order.Order) []audit.Event { return old.Expire(now) })
	if err != nil {
		return err
	}
	err = s.changeOrders(t, replaced, func(old *order.Order) []audit.Event { return old.End(wire.OrderReplaced, by.Actor, now) })
	if err != nil {
		return err
	}
	return s.requeue(t, o.Machine)
}

// changeOrders applies a change to orders. If the change ends them, the caller must call requeue for their
// machines.
func (s *Store) changeOrders(t *tx, all []order.Entry, change func(*order.Order) []audit.Event) error {
	for _, e := range all {
		o, err := orderAt(t.Tx, seqKey(e.Number))
		if err != nil {
			return err
		}
		events := change(o)
		s.putOrder(t, o)
		if err := t.append(events...); err != nil {
			return err
		}
	}
	return nil
}

// endOpen ends a machine's unfinished orders that match the predicate, and returns how many it ended. An empty
// machine ID selects all machines.
func (s *Store) endOpen(t *tx, machine string, is func(order.Entry) bool, end func(*order.Order) []audit.Event) (int, error) {
	return s.endSome(t, machine, math.MaxInt, is, end)
}

// endSome is like endOpen, but stops after the given number of orders.
func (s *Store) endSome(t *tx, machine string, most int, is func(order.Entry) bool, end func(*order.Order) []audit.Event) (n int, err error) {
	found := map[string][]order.Entry{}
	full := errors.New("enough")
	err = eachOpen(t.Tx, machine, func(machine string, e order.Entry) error {
		if is(e) {
			found[machine] = append(found[machine], e)
			if n++; n == most {
				return full
			}
		}
		return nil
	})
	if err != nil && !errors.Is(err, full) {
		return 0, err
	}
	for _, machine := range slices.Sorted(maps.Keys(found)) {
		if err := errors.Join(s.changeOrders(t, found[machine], end), s.requeue(t, machine)); err != nil {
			return n, err
		}
	}
	return n, nil
}

// orderGroup is the maximum number of orders that endMany or dropOrders changes in one transaction.
const orderGroup = 2000

// endMany is like endOpen for all machines, but uses several transactions, so that other changes do
// not have to wait long.
func (s *Store) endMany(ctx context.Context, is func(order.Entry) bool, end func(*order.Order) []audit.Event) (total int, err error) {
	for {
		n, err := doFor(ctx, s, func(t *tx) (int, error) { return s.endSome(t, "", orderGroup, is, end) })
		total += n
		if err != nil || n < orderGroup {
			return total, err
		}
	}
}

// CancelOrder implements store.Orders.
func (s *Store) CancelOrder(ctx context.Context, machine, id string, by machine.By, now time.Time) (*order.Order, error) {
	return doFor(ctx, s, func(t *tx) (*order.Order, error) {
		if err := t.live(by.Session); err != nil {
			return nil, err
		}
		o, err := orderOf(t.Tx, machine, id)
		if err != nil {
			return nil, err
		}
		if !o.Sees(by) {
			return nil, store.ErrNotFound
		}
		events, err := s.recallOrder(o).Cancel(by, o.Silent(now, s.Epoch().Opened), now)
		if err != nil || len(events) == 0 {
			return o, err
		}
		s.putOrder(t, o)
		t.append(events...)
		return o, s.requeue(t, machine)
	})
}

// transferOrders updates the orders of a machine that is being transferred. It cancels the waiting ones, or
// keeps them for the new owner if ch.KeepOrders is true.
func (s *Store) transferOrders(t *tx, r *machine.Row, ch store.Change) error {
	if !ch.KeepOrders {
		_, err := s.endOpen(t, r.ID, func(e order.Entry) bool { return !e.Claimed },
			func(o *order.Order) []audit.Event { return o.End(wire.OrderOwnerChanged, ch.By.Actor, ch.At) })
		return err
	}
	queue, err := queueOf(t.Tx, r.ID)
	if err != nil {
		return err
	}
	return s.changeOrders(t, queue, func(o *order.Order) []audit.Event {
		o.Owner = r.Owner
		return nil
	})
}
