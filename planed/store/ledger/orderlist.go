package ledger

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"time"

	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// orderScan limits how many orders a listing reads per transaction, because bbolt cannot reuse pages while a
// read transaction is open.
const orderScan = 4096

// Orders implements store.Orders.
func (s *Ledger) Orders(ctx context.Context, f store.OrderFilter, by machine.By) (all []*order.Order, next uint64, err error) {
	match := func(o *order.Order) bool {
		return o.Sees(by) && (f.Machine == "" || o.Machine == f.Machine) && (f.ID == "" || o.ID == f.ID) &&
			(f.State == "" || o.StateAt(f.Now) == f.State) && (f.Submitter == "" || o.Submitter == f.Submitter) && (!f.Failed || o.Failed(f.Now)) &&
			(f.EndedSince.IsZero() || wire.OrderEnded(o.StateAt(f.Now)) && !cmp.Or(o.EndedAt, o.ExpiresAt).Before(f.EndedSince))
	}
	if f.Machine != "" && f.ID != "" {
		err = s.backend.View(ctx, func(t Reader) error {
			o, err := orderOf(t, f.Machine, f.ID)
			if err != nil || !match(o) {
				return err
			}
			all = append(all, recallOrder(t, o))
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
		err := s.backend.View(ctx, func(t Reader) error {
			more = false
			own, n := []byte(`"`+by.Person+`"`), 0
			err := olderOrders(t, f.Machine, next, func(k, v []byte) error {
				if len(all) == f.Limit || n == orderScan {
					more = n == orderScan && len(all) < f.Limit
					return errEnough
				}
				n++
				// Decoding every order would take too long, so skip the orders whose raw JSON shows that they cannot
				// match the filter.
				next = binary.BigEndian.Uint64(k)
				if !bytes.Contains(v, []byte(f.ID)) || !by.Owner && !bytes.Contains(v, own) ||
					f.Failed && bytes.Contains(v, []byte(`"exit":0`)) {
					return nil
				}
				o, err := decodeOrder(k, v)
				if err != nil {
					return err
				}
				if o.SubmittedAt.Before(f.Since) {
					next = 0
					return errEnough
				}
				if match(o) {
					all = append(all, recallOrder(t, o))
				}
				return nil
			})
			if errors.Is(err, errEnough) {
				return nil
			}
			next = 0
			return err
		})
		if err != nil {
			return nil, 0, err
		}
	}
	return all, next, nil
}

// olderOrders calls f for each of a machine's orders whose number is less than "before", newest first. An empty
// machine ID selects all machines. If "before" is 0, there is no upper bound.
func olderOrders(t Reader, machine string, before uint64, f func(key, value []byte) error) error {
	end := SeqKey(cmp.Or(before, math.MaxUint64))
	if machine == "" {
		return t.Scan(Orders, Range{Before: end}, f)
	}
	var keys [][]byte
	err := t.Scan(OrderIDs, Range{Prefix: []byte(machine)}, func(_, key []byte) error {
		if bytes.Compare(key, end) < 0 {
			keys = append(keys, key)
		}
		return nil
	})
	slices.SortFunc(keys, bytes.Compare)
	for i := len(keys) - 1; err == nil && i >= 0; i-- {
		err = f(keys[i], t.Get(Orders, keys[i]))
	}
	return err
}

// pruneOrders ends waiting orders that have expired or whose submitter is locked. It also deletes the records
// of orders that ended long ago. If it fails, Stats shows the error, and pruneOrders runs again in an hour.
func (s *Ledger) pruneOrders(ctx context.Context, now time.Time) {
	s.endMany(ctx, fixed(func(e order.Entry) bool { return !e.Claimed && !now.Before(e.ExpiresAt) }),
		func(o *order.Order) []audit.Event { return o.Expire(now) })
	s.endMany(ctx, waitingOfLocked, func(o *order.Order) []audit.Event { return o.End(wire.OrderPersonLocked, "plane", now) })
	s.inGroups(ctx, func(t *tx) (int, error) { return s.dropOrders(t, now) })
}

// waitingOfLocked selects the waiting orders whose submitter is locked.
func waitingOfLocked(t Reader) func(order.Entry) bool {
	locked := map[string]bool{}
	each(t, Persons, func(name string, r personRecord) error { // on an error, the orders of persons not yet read stay waiting
		locked[name] = r.locked()
		return nil
	})
	return func(e order.Entry) bool { return !e.Claimed && locked[e.Submitter] }
}

// VoidOrders ends all unfinished orders of a restored store, because they may have been run or cancelled since
// the backup. It returns how many it ended.
func (s *Ledger) VoidOrders(ctx context.Context, actor string, now time.Time) (int, error) {
	return s.endMany(ctx, fixed(func(order.Entry) bool { return true }),
		func(o *order.Order) []audit.Event { return o.End(wire.OrderPlaneRestored, actor, now) })
}

// dropOrders deletes the records of orders that ended long ago.
func (s *Ledger) dropOrders(t *tx, now time.Time) (int, error) {
	var old []*order.Order
	err := t.Scan(Orders, Range{}, func(k, v []byte) error {
		o, err := decodeOrder(k, v)
		if err != nil {
			return err
		}
		// Stop at the first order that is too recent to delete, because all later orders are newer still. Do not
		// stop at a negative age, which only means that the clock was set back.
		if age := now.Sub(o.SubmittedAt); age >= 0 && age < order.KeptFor || len(old) == perGroup {
			return errEnough
		}
		if o.Ended() && now.Sub(o.EndedAt) >= order.KeptFor {
			old = append(old, o)
		}
		return nil
	})
	if err != nil && !errors.Is(err, errEnough) {
		return 0, err
	}
	for _, o := range old {
		t.Delete(Orders, SeqKey(o.Number))
		t.Delete(OrderIDs, orderKey(o.Machine, o.ID))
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
		if !bytes.Equal(t.Get(OrderIDs, orderKey(o.Machine, o.ID)), k) {
			say("the index entry for order %s on machine %s is missing or points to another order", o.ID, o.Machine)
		}
		queued := t.Get(OpenOrders, openKey(o.Machine, o.Number)) != nil
		if queued {
			open++
		}
		if queued == o.Ended() {
			say("order %s on machine %s is %s, which contradicts the machine's queue", o.ID, o.Machine, o.State)
		}
		return nil
	})
	n := 0
	err = cmp.Or(err, t.Scan(OpenOrders, Range{}, func(_, _ []byte) error { n++; return nil }))
	if err == nil && n != open {
		say("the queues list %d orders, but only %d of them have a record", n, open)
	}
	return err
}
