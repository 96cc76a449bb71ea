package bolt

import (
	"sync"
	"time"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/ledger"
)

// orders is the in-memory state for all orders. The per-machine part that check-ins need is in ledger.Hot.
type orders struct {
	mu      sync.Mutex
	renewed map[uint64]time.Time // order number → when the machine last confirmed that it holds the order
	counts  store.OrderCounts
	bytes   map[string]int64 // size of the unfinished orders of each submitter
}

// loadOrders builds the in-memory order state from the file.
func (s *Store) loadOrders(t *bbolt.Tx) error {
	s.orders.renewed, s.orders.bytes = map[uint64]time.Time{}, map[string]int64{}
	queued := map[string]bool{}
	err := ledger.EachOpen(s.reader(t), "", func(machine string, e order.Entry) error {
		queued[machine] = true
		s.orders.bytes[e.Submitter] += e.Size
		s.orders.counts.Bytes += e.Size
		return nil
	})
	if err != nil {
		return err
	}

	if err := ledger.EachRecalled(s.reader(t), func(machine string) { queued[machine] = true }); err != nil {
		return err
	}

	for machine := range queued {
		queue, err := ledger.QueueOf(s.reader(t), machine)
		if err != nil {
			return err
		}

		for _, e := range queue {
			if at := e.Extra.RenewedAt; !at.IsZero() {
				s.orders.renewed[e.Number] = at
			}
		}

		summary, err := ledger.Summarize(s.reader(t), machine, queue)
		if err != nil {
			return err
		}
		s.warmOrders(machine, summary)
	}

	return nil
}

// warmOrders updates the in-memory summary of a machine's order queue after the queue has changed.
func (s *Store) warmOrders(machine string, q ledger.Queued) {
	sh, h := s.hot(machine)
	defer sh.mu.Unlock()
	if h == nil {
		return
	}
	s.orders.mu.Lock()
	defer s.orders.mu.Unlock()
	s.orders.counts.Waiting += int(q.Waiting) - int(h.Orders.Waiting)
	s.orders.counts.Claimed += int(q.Claimed) - int(h.Orders.Claimed)
	h.Orders = q
}

// Hold implements ledger.Tx.
func (t *tx) Hold(submitter string, size int64) {
	if t.usage == nil {
		t.usage = map[string]int64{}
		t.after = append(t.after, func() { t.s.keepUsage(t.usage) })
	}
	t.usage[submitter] += size
}

// Usage implements ledger.Tx.
func (t *tx) Usage(submitter string) order.Usage {
	s := t.s
	s.orders.mu.Lock()
	defer s.orders.mu.Unlock()
	h := order.Usage{Plane: s.orders.counts.Bytes, Submitter: s.orders.bytes[submitter] + t.usage[submitter]}
	for _, n := range t.usage {
		h.Plane += n
	}
	return h
}

func (s *Store) keepUsage(changes map[string]int64) {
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

// Requeue implements ledger.Tx.
func (t *tx) Requeue(machine string, q ledger.Queued) {
	t.after = append(t.after, func() { t.s.warmOrders(machine, q) })
}

// Renew implements ledger.Tx.
func (t *tx) Renew(number uint64, at time.Time) {
	t.inMemory(&t.s.orders.mu, func() {
		if at.IsZero() {
			delete(t.s.orders.renewed, number)
		} else {
			t.s.orders.renewed[number] = at
		}
	})
}

// Renewed implements ledger.Reader.
func (t *tx) Renewed(number uint64) time.Time {
	t.s.orders.mu.Lock()
	defer t.s.orders.mu.Unlock()
	return t.s.orders.renewed[number]
}
