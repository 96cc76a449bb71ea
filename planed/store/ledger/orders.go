package ledger

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// Queued summarizes a machine's order queue, so that the store can answer a check without reading the queue.
type Queued struct {
	Waiting, Claimed uint16
	Announce         bool // tell the machine at its next check that an order is waiting
}

// QueuedOf summarizes a machine's queue.
func QueuedOf(queue []order.Entry) (q Queued) {
	for _, e := range queue {
		if e.Claimed {
			q.Claimed++
		} else {
			q.Waiting++
		}
	}
	q.Announce = q.Waiting > 0 && order.Waiting(queue)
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

func orderAt(t Reader, number []byte) (*order.Order, error) {
	v := t.Get(Orders, number)
	if v == nil {
		return nil, store.ErrNotFound
	}
	return decodeOrder(number, v)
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
// the orders of all machines.
func EachOpen(t Reader, machine string, f func(machine string, e order.Entry) error) error {
	return t.Scan(OpenOrders, Range{Prefix: []byte(machine)}, func(k, v []byte) error {
		machine, e, err := DecodeOpen(k, v)
		if err != nil {
			return err
		}
		return f(machine, e)
	})
}

func queueOf(t Reader, machine string) (queue []order.Entry, err error) {
	err = EachOpen(t, machine, func(_ string, e order.Entry) error {
		queue = append(queue, e)
		return nil
	})
	return queue, err
}

// requeue updates the summary of a machine's queue. Call it after the last change to that queue.
func (s *Ledger) requeue(t *tx, machine string) error {
	queue, err := queueOf(t.Tx, machine)
	if err != nil {
		return err
	}
	t.Requeue(machine, QueuedOf(queue))
	return nil
}

// putOrder writes an order. If the order has ended, putOrder deletes the encrypted text.
func (s *Ledger) putOrder(t *tx, o *order.Order) {
	number, open := SeqKey(o.Number), openKey(o.Machine, o.Number)
	t.Put(Orders, number, mustJSON(o))
	was := t.Get(OpenOrders, open) != nil
	if !o.Ended() {
		entry, _ := o.Entry().MarshalBinary() // never fails
		t.Put(OpenOrders, open, entry)
		if !was {
			t.Hold(o.Submitter, o.Size)
		}
		return
	}
	if was {
		t.Delete(OpenOrders, open)
		t.Delete(SealedOrders, number)
		t.Hold(o.Submitter, -o.Size)
	}
	t.Renew(o.Number, time.Time{})
}

// recallOrder fills in o.RenewedAt, which is stored separately from the rest of the order.
func recallOrder(t Reader, o *order.Order) *order.Order {
	if !o.Ended() && (o.Claims > 0 || o.State != wire.OrderWaiting) {
		o.RenewedAt = t.Renewed(o.Number)
	}
	return o
}

// SubmitOrder implements store.Orders.
func (s *Ledger) SubmitOrder(ctx context.Context, sub *wire.OrderSubmission, by machine.By, now time.Time) (*order.Order, bool, error) {
	type outcome struct {
		o       *order.Order
		created bool
	}
	out, err := doFor(ctx, s, func(t *tx) (out outcome, err error) {
		if err := t.live(by.Session); err != nil {
			return out, err
		}
		r, err := t.Machine(sub.Machine)
		if err != nil {
			return out, err
		}
		if r.Deleted != nil {
			return out, &store.GoneError{Deleted: r.Gone()}
		}
		out.o, err = orderOf(t.Tx, sub.Machine, sub.ID)
		switch {
		case err == nil && out.o.Content == sub.Content && out.o.Sees(by):
			recallOrder(t, out.o)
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
	return out.o, out.created, nil
}

func (s *Ledger) submitOrder(t *tx, o *order.Order, sealed []byte, by machine.By, now time.Time) error {
	var queue, over []order.Entry
	held := t.Held(o.Submitter)
	err := EachOpen(t.Tx, o.Machine, func(_ string, e order.Entry) error {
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
	o.Number = t.Counter(Orders) + 1
	t.SetCounter(Orders, o.Number)
	number := SeqKey(o.Number)
	t.Put(OrderIDs, orderKey(o.Machine, o.ID), number)
	t.Put(SealedOrders, number, sealed)
	s.putOrder(t, o)
	t.Append(o.Submitted(by))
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
func (s *Ledger) changeOrders(t *tx, all []order.Entry, change func(*order.Order) []audit.Event) error {
	for _, e := range all {
		o, err := orderAt(t.Tx, SeqKey(e.Number))
		if err != nil {
			return err
		}
		events := change(o)
		s.putOrder(t, o)
		if err := t.Append(events...); err != nil {
			return err
		}
	}
	return nil
}

// endOpen ends a machine's unfinished orders that match the predicate, and returns how many it ended.
func (s *Ledger) endOpen(t *tx, machine string, is func(order.Entry) bool, end func(*order.Order) []audit.Event) (int, error) {
	queue, err := queueOf(t.Tx, machine)
	if queue = slices.DeleteFunc(queue, func(e order.Entry) bool { return !is(e) }); err != nil || len(queue) == 0 {
		return 0, err
	}
	return len(queue), errors.Join(s.changeOrders(t, queue, end), s.requeue(t, machine))
}

// endAll is like endOpen for several machines.
func (s *Ledger) endAll(t *tx, machines []string, is func(order.Entry) bool, end func(*order.Order) []audit.Event) (total int, err error) {
	for _, machine := range slices.Compact(slices.Clone(machines)) {
		n, err := s.endOpen(t, machine, is, end)
		if total += n; err != nil {
			return total, err
		}
	}
	return total, nil
}

// findOpen returns the machine of each unfinished order that matches the predicate. If submitter is not empty,
// the store may skip the orders of others.
func findOpen(t Reader, submitter string, is func(order.Entry) bool) (machines []string, err error) {
	err = t.Scan(OpenOrders, Range{Hint: []byte(submitter)}, func(k, v []byte) error {
		machine, e, err := DecodeOpen(k, v)
		if err == nil && is(e) {
			machines = append(machines, machine)
		}
		return err
	})
	return machines, err
}

// endLeftBehind cancels a person's waiting orders. Such orders remain if the plane was interrupted while locking
// or removing the person.
func (s *Ledger) endLeftBehind(t *tx, c store.PersonChange) (int, error) {
	machines, err := findOpen(t, c.Name, waitingOf(c.Name))
	if err != nil {
		return 0, err
	}
	return s.endAll(t, machines, waitingOf(c.Name), lockedOut(c))
}

// perGroup is the approximate number of orders or logs that one cleanup transaction handles.
const perGroup = 200

// endMany is like endOpen for all machines. It searches in a read-only snapshot and writes in several small
// transactions, so that other changes do not have to wait long. Each transaction calls "selects" to get its
// predicate.
func (s *Ledger) endMany(ctx context.Context, selects func(Reader) func(order.Entry) bool, end func(*order.Order) []audit.Event) (total int, err error) {
	machines, err := view(ctx, s, func(t Reader) ([]string, error) { return findOpen(t, "", selects(t)) })
	for group := range slices.Chunk(machines, perGroup) {
		n, err := doFor(ctx, s, func(t *tx) (int, error) { return s.endAll(t, group, selects(t), end) })
		if total += n; err != nil {
			return total, err
		}
	}
	return total, err
}

// fixed adapts a predicate for endMany. Use it if the predicate does not depend on the store.
func fixed(is func(order.Entry) bool) func(Reader) func(order.Entry) bool {
	return func(Reader) func(order.Entry) bool { return is }
}

// CancelOrder implements store.Orders.
func (s *Ledger) CancelOrder(ctx context.Context, machine, id string, by machine.By, now time.Time) (*order.Order, error) {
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
		events, err := recallOrder(t, o).Cancel(by, o.Silent(now, s.backend.Epoch().Opened), now)
		if err != nil || len(events) == 0 {
			return o, err
		}
		s.putOrder(t, o)
		t.Append(events...)
		return o, s.requeue(t, machine)
	})
}

// transferOrders updates the orders of a machine that is being transferred. It cancels the waiting ones, or
// keeps them for the new owner if ch.KeepOrders is true.
func (s *Ledger) transferOrders(t *tx, r *machine.Row, ch store.Change) error {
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
