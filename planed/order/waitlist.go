package order

import (
	"maps"
	"sync"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

const (
	// maxPollers limits Batch.PollersPerInterval, and therefore how often one batch's machines poll the plane.
	maxPollers = 100
	// waitersPerPoller is how many machines can be on the wait list for each poller. It keeps the longest wait under a
	// minute, because an agent takes a longer wait to mean that it should stop polling.
	waitersPerPoller = 25
)

// PollersPerInterval returns how many of the batch's waiting machines should poll in each period of FastPollInterval: as
// many as the batch has slots, but at least MaxSmallBatchSize and at most maxPollers.
func (b *Batch) PollersPerInterval() int {
	slots := b.Pacing.Parallel
	if slots == 0 {
		slots = max(b.Pacing.Canary, b.Pacing.MaxFailed+b.Succeeded)
	}
	return min(max(slots, MaxSmallBatchSize), maxPollers)
}

// WaitList spreads out the polling of machines that are waiting for a slot in a paced batch, so that the plane gets about
// Batch.PollersPerInterval claims per FastPollInterval, however many machines wait. For example, with 10 pollers, the 100th
// machine on the list is told to wait for 10 times FastPollInterval. A machine joins the list by polling, so an absent one
// delays nobody.
//
// A position on the list is only advice on timing, and gives no right to a slot. Each replica keeps its own lists in
// memory. The zero value is ready to use, and is safe for concurrent use.
type WaitList struct {
	mu         sync.Mutex
	nextPollAt map[uint64]map[uint64]time.Time // by the numbers of the batch and the order: when the machine will ask
	sweptAt    time.Time
}

// Join puts a machine on the list if one of its orders is waiting only for a slot that should be free soon, and returns
// how long it should wait before polling again. It returns IdlePollInterval if there is no such order, or if the list is full.
func (l *WaitList) Join(queue []QueueEntry, c Claim, now time.Time) time.Duration {
	if e := firstAwaitingSlot(queue, c, now); e != nil {
		return l.join(e, now)
	}
	return IdlePollInterval
}

// firstAwaitingSlot returns the first order that is waiting only for a slot, in a batch that should free one soon, or nil.
func firstAwaitingSlot(queue []QueueEntry, c Claim, now time.Time) *QueueEntry {
	for i := range queue {
		e := &queue[i]
		paced := e.HoldReason == wire.OrderWaitsCanary || e.HoldReason == wire.OrderWaitsSlot
		if !paced || !e.BatchFreesSlotSoon {
			continue
		}
		if e.isReadyExceptPacing(c, now) && !waitsForOtherOrder(queue, e, now) {
			return e
		}
	}
	return nil
}

func (l *WaitList) join(e *QueueEntry, now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.sweep(now)
	waiters := l.nextPollAt[e.Extra.BatchNumber]
	if waiters == nil {
		waiters = map[uint64]time.Time{}
		l.nextPollAt[e.Extra.BatchNumber] = waiters
	}

	delete(waiters, e.OrderNumber)
	if len(waiters) >= waitersPerPoller*e.BatchPollers {
		return IdlePollInterval
	}

	wait := max(FastPollInterval, FastPollInterval*time.Duration(len(waiters)+1)/time.Duration(e.BatchPollers))
	waiters[e.OrderNumber] = now.Add(wait)
	return wait
}

// Leave removes an order from its batch's list once it has been delivered.
func (l *WaitList) Leave(o *Order) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.nextPollAt[o.Extra.BatchNumber], o.SeqNumber)
}

// sweep forgets the machines that have not asked at their time, or whose time is far ahead because the clock was set
// back. It does so at most once per FastPollInterval.
func (l *WaitList) sweep(now time.Time) {
	if l.nextPollAt == nil {
		l.nextPollAt = map[uint64]map[uint64]time.Time{}
	}
	if now.Sub(l.sweptAt).Abs() < FastPollInterval {
		return
	}

	l.sweptAt = now
	for batch, waiters := range l.nextPollAt {
		maps.DeleteFunc(waiters, func(_ uint64, due time.Time) bool {
			return now.Sub(due) > FastPollInterval || due.Sub(now) > time.Minute
		})
		if len(waiters) == 0 {
			delete(l.nextPollAt, batch)
		}
	}
}
