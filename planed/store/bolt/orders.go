package bolt

import (
	"sync"
	"time"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
)

// orderCache is the in-memory state for all orders. The per-machine part that check-ins need is in kvstore.Hot.
type orderCache struct {
	mu               sync.Mutex
	renewedAt        map[uint64]time.Time // order number → when the machine last confirmed that it holds the order
	counts           store.OrderCounts
	bytesBySubmitter map[string]int64 // size of the unfinished orders of each submitter
}

// loadOrders builds the in-memory order state from the file.
func (s *Store) loadOrders(t *bbolt.Tx) error {
	s.orders.renewedAt, s.orders.bytesBySubmitter = map[uint64]time.Time{}, map[string]int64{}
	queued := map[string]bool{}
	err := kvstore.EachOpenOrder(s.reader(t), "", func(machine string, e order.QueueEntry) error {
		queued[machine] = true
		s.orders.bytesBySubmitter[e.Submitter] += e.Size
		s.orders.counts.UnfinishedBytes += e.Size
		return nil
	})
	if err != nil {
		return err
	}

	if err := kvstore.EachRecalledMachine(s.reader(t), func(machine string) { queued[machine] = true }); err != nil {
		return err
	}

	for machine := range queued {
		queue, err := kvstore.OpenOrdersOf(s.reader(t), machine)
		if err != nil {
			return err
		}

		for _, e := range queue {
			if at := e.Extra.RenewedAt; !at.IsZero() {
				s.orders.renewedAt[e.OrderNumber] = at
			}
		}

		summary, err := kvstore.SummarizeWithRecalls(s.reader(t), machine, queue)
		if err != nil {
			return err
		}
		s.cacheQueueSummary(machine, summary)
	}

	return nil
}

// cacheQueueSummary updates the in-memory summary of a machine's order queue after the queue has changed.
func (s *Store) cacheQueueSummary(machine string, q kvstore.QueueSummary) {
	sh, h := s.lockHotRow(machine)
	defer sh.mu.Unlock()
	if h == nil {
		return
	}
	s.orders.mu.Lock()
	defer s.orders.mu.Unlock()
	s.orders.counts.Waiting += int(q.Waiting) - int(h.QueueSummary.Waiting)
	s.orders.counts.Claimed += int(q.Claimed) - int(h.QueueSummary.Claimed)
	h.QueueSummary = q
}

// AdjustQueueUsage implements kvstore.Tx.
func (t *tx) AdjustQueueUsage(submitter string, size int64) {
	if t.orderBytesDelta == nil {
		t.orderBytesDelta = map[string]int64{}
		t.afterCommit = append(t.afterCommit, func() { t.s.applyOrderByteDeltas(t.orderBytesDelta) })
	}
	t.orderBytesDelta[submitter] += size
}

// QueueUsage implements kvstore.Tx.
func (t *tx) QueueUsage(submitter string) order.Usage {
	s := t.s
	s.orders.mu.Lock()
	defer s.orders.mu.Unlock()
	h := order.Usage{PlaneBytes: s.orders.counts.UnfinishedBytes, SubmitterBytes: s.orders.bytesBySubmitter[submitter] + t.orderBytesDelta[submitter]}
	for _, n := range t.orderBytesDelta {
		h.PlaneBytes += n
	}
	return h
}

func (s *Store) applyOrderByteDeltas(changes map[string]int64) {
	s.orders.mu.Lock()
	defer s.orders.mu.Unlock()
	for submitter, n := range changes {
		s.orders.counts.UnfinishedBytes += n
		if s.orders.bytesBySubmitter[submitter] += n; s.orders.bytesBySubmitter[submitter] == 0 {
			delete(s.orders.bytesBySubmitter, submitter)
		}
	}
}

// CountUnfinishedOrders implements store.Orders.
func (s *Store) CountUnfinishedOrders() store.OrderCounts {
	s.orders.mu.Lock()
	defer s.orders.mu.Unlock()
	return s.orders.counts
}

// SetQueueSummary implements kvstore.Tx.
func (t *tx) SetQueueSummary(machine string, q kvstore.QueueSummary) {
	t.afterCommit = append(t.afterCommit, func() { t.s.cacheQueueSummary(machine, q) })
}

// SetLeaseRenewedAt implements kvstore.Tx.
func (t *tx) SetLeaseRenewedAt(number uint64, at time.Time) {
	t.updateAfterCommit(&t.s.orders.mu, func() {
		if at.IsZero() {
			delete(t.s.orders.renewedAt, number)
		} else {
			t.s.orders.renewedAt[number] = at
		}
	})
}

// LeaseRenewedAt implements kvstore.Reader.
func (t *tx) LeaseRenewedAt(number uint64) time.Time {
	t.s.orders.mu.Lock()
	defer t.s.orders.mu.Unlock()
	return t.s.orders.renewedAt[number]
}
