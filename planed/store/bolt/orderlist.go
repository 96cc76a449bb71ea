package bolt

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"time"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// orderScan is how many orders Orders reads in one transaction. An open read transaction prevents
// the file from reusing pages.
const orderScan = 4096

// Orders implements store.Orders.
func (s *Store) Orders(ctx context.Context, f store.OrderFilter, by machine.By) (all []*order.Order, next uint64, err error) {
	match := func(o *order.Order) bool {
		return o.Sees(by) && (f.Machine == "" || o.Machine == f.Machine) && (f.ID == "" || o.ID == f.ID) &&
			(f.State == "" || o.StateAt(f.Now) == f.State) && (f.Submitter == "" || o.Submitter == f.Submitter) && (!f.Failed || o.Failed(f.Now)) &&
			(f.EndedSince.IsZero() || wire.OrderEnded(o.StateAt(f.Now)) && !cmp.Or(o.EndedAt, o.ExpiresAt).Before(f.EndedSince))
	}
	if f.Machine != "" && f.ID != "" {
		err = s.db.View(func(t *bbolt.Tx) error {
			o, err := orderOf(t, f.Machine, f.ID)
			if err != nil || !match(o) {
				return err
			}
			all = append(all, s.recallOrder(o))
			if o.State == wire.OrderWaiting && o.Blocker == "" {
				queue, err := queueOf(t, f.Machine)
				o.Blocker = order.Behind(queue, o)
				return err
			}
			return nil
		})
		if errors.Is(err, store.ErrNotFound) {
			err = nil
		}
		return all, 0, err
	}
	next = f.Before
	for more := true; more; {
		if err := ctx.Err(); err != nil {
			return nil, 0, err
		}
		err := s.db.View(func(t *bbolt.Tx) error {
			more = false
			c := t.Bucket(bucketOrder).Cursor()
			k, v := c.Last()
			if next != 0 {
				if k, _ = c.Seek(seqKey(next)); k == nil {
					k, v = c.Last()
				} else {
					k, v = c.Prev()
				}
			}
			own := []byte(`"` + by.Person + `"`)
			for n := 0; k != nil; k, v = c.Prev() {
				if len(all) == f.Limit || n == orderScan {
					more = n == orderScan && len(all) < f.Limit
					return nil
				}
				n++
				// Decoding all orders would take too long. Skip those whose JSON does not contain
				// the values of the filter.
				next = binary.BigEndian.Uint64(k)
				if !bytes.Contains(v, []byte(f.Machine)) || !bytes.Contains(v, []byte(f.ID)) || !by.Owner && !bytes.Contains(v, own) ||
					f.Failed && bytes.Contains(v, []byte(`"exit":0`)) {
					continue
				}
				o, err := decodeOrder(k, v)
				if err != nil {
					return err
				}
				if o.SubmittedAt.Before(f.Since) {
					next = 0
					return nil
				}
				if match(o) {
					all = append(all, s.recallOrder(o))
				}
			}
			next = 0
			return nil
		})
		if err != nil {
			return nil, 0, err
		}
	}
	return all, next, nil
}

// pruneOrders ends waiting orders that have expired or whose submitter is locked. It also deletes the records
// of orders that ended long ago. If it fails, Stats shows the error, and pruneOrders runs again in an hour.
func (s *Store) pruneOrders(ctx context.Context, now time.Time) {
	s.endMany(ctx, func(e order.Entry) bool { return !e.Claimed && !now.Before(e.ExpiresAt) },
		func(o *order.Order) []audit.Event { return o.Expire(now) })
	s.endMany(ctx, func(e order.Entry) bool {
		s.people.mu.RLock()
		defer s.people.mu.RUnlock()
		return !e.Claimed && s.people.persons[e.Submitter].locked()
	}, func(o *order.Order) []audit.Event { return o.End(wire.OrderPersonLocked, "plane", now) })
	for {
		n, err := doFor(ctx, s, func(t *tx) (int, error) { return s.dropOrders(t, now) })
		if err != nil || n < orderGroup {
			return
		}
	}
}

// dropOrders deletes the records of orders that ended long ago.
func (s *Store) dropOrders(t *tx, now time.Time) (int, error) {
	var old []*order.Order
	c := t.Bucket(bucketOrder).Cursor()
	for k, v := c.First(); k != nil && len(old) < orderGroup; k, v = c.Next() {
		o, err := decodeOrder(k, v)
		if err != nil {
			return 0, err
		}
		// This order and all later ones are too recent to delete. A negative age proves nothing about later
		// orders, because it means that the clock was set back.
		if age := now.Sub(o.SubmittedAt); age >= 0 && age < order.KeptFor {
			break
		}
		if o.Ended() && now.Sub(o.EndedAt) >= order.KeptFor {
			old = append(old, o)
		}
	}
	for _, o := range old {
		t.del(bucketOrder, seqKey(o.Number))
		t.del(bucketOrderID, orderKey(o.Machine, o.ID))
	}
	return len(old), nil
}

// verifyOrders checks that each order is consistent with the ID index and with its machine's queue.
func verifyOrders(ctx context.Context, t *bbolt.Tx, say func(string, ...any)) error {
	open := 0
	err := t.Bucket(bucketOrder).ForEach(func(k, v []byte) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		o, err := decodeOrder(k, v)
		if err != nil {
			say("order: %s", err)
			return nil
		}
		if !bytes.Equal(t.Bucket(bucketOrderID).Get(orderKey(o.Machine, o.ID)), k) {
			say("the index entry for order %s on machine %s is missing or points to another order", o.ID, o.Machine)
		}
		queued := t.Bucket(bucketOpenOrder).Get(openKey(o.Machine, o.Number)) != nil
		if queued {
			open++
		}
		if queued == o.Ended() {
			say("order %s on machine %s is %s, which contradicts the machine's queue", o.ID, o.Machine, o.State)
		}
		return nil
	})
	if n := t.Bucket(bucketOpenOrder).Stats().KeyN; err == nil && n != open {
		say("the queues list %d orders, but only %d of them have a record", n, open)
	}
	return err
}
