package order

import (
	"maps"
	"sync"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

const (
	// maxPollers limits Batch.Pollers, and therefore how often one batch's machines poll the plane.
	maxPollers = 100
	// lineDepth is how many machines can be on the wait list for each poller. It keeps the longest wait under a minute, because an
	// agent takes a longer wait to mean that it should stop polling.
	lineDepth = 25
)

// Pollers returns how many of the batch's waiting machines should poll in each period of Soon: as many as the batch has
// slots, but at least SmallBatch and at most maxPollers.
func (b *Batch) Pollers() int {
	slots := b.Pacing.Parallel
	if slots == 0 {
		slots = max(b.Pacing.Canary, b.Pacing.MaxFailed+b.Succeeded)
	}
	return min(max(slots, SmallBatch), maxPollers)
}

// Lines spreads out the polling of machines that are waiting for a slot in a paced batch, so that the plane gets about
// Batch.Pollers claims per Soon, however many machines wait. For example, with 10 pollers, the 100th machine in line is
// told to wait for 10 times Soon. A machine joins the line by polling, so an absent one delays nobody.
//
// A position in line is only advice on timing, and gives no right to a slot. Each replica keeps its own lines in
// memory. The zero value is ready to use, and is safe for concurrent use.
type Lines struct {
	mu    sync.Mutex
	due   map[uint64]map[uint64]time.Time // by the numbers of the batch and the order: when the machine will ask
	swept time.Time
}

// Join puts a machine in line if one of its orders is waiting only for a slot that should be free soon, and returns
// how long it should wait before polling again. It returns Every if there is no such order, or if the line is full.
func (l *Lines) Join(queue []Entry, c Claim, now time.Time) time.Duration {
	if e := nextInLine(queue, c, now); e != nil {
		return l.join(e, now)
	}
	return Every
}

// nextInLine returns the first order that is waiting only for a slot, in a batch that should free one soon, or nil.
func nextInLine(queue []Entry, c Claim, now time.Time) *Entry {
	for i := range queue {
		e := &queue[i]
		paced := e.Gate == wire.OrderWaitsCanary || e.Gate == wire.OrderWaitsSlot
		if paced && e.FreesSlotSoon && e.ready(c, now) && !behind(queue, e, now) {
			return e
		}
	}
	return nil
}

func (l *Lines) join(e *Entry, now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.sweep(now)
	line := l.due[e.Terms.BatchNumber]
	if line == nil {
		line = map[uint64]time.Time{}
		l.due[e.Terms.BatchNumber] = line
	}

	delete(line, e.Number)
	if len(line) >= lineDepth*e.Pollers {
		return Every
	}

	wait := max(Soon, Soon*time.Duration(len(line)+1)/time.Duration(e.Pollers))
	line[e.Number] = now.Add(wait)
	return wait
}

// Leave removes an order from its line once it has been delivered.
func (l *Lines) Leave(o *Order) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.due[o.Terms.BatchNumber], o.Number)
}

// sweep forgets the machines that have not asked at their time, or whose time is far ahead because the clock was set
// back. It does so at most once per Soon.
func (l *Lines) sweep(now time.Time) {
	if l.due == nil {
		l.due = map[uint64]map[uint64]time.Time{}
	}
	if now.Sub(l.swept).Abs() < Soon {
		return
	}

	l.swept = now
	for batch, line := range l.due {
		maps.DeleteFunc(line, func(_ uint64, due time.Time) bool { return now.Sub(due) > Soon || due.Sub(now) > time.Minute })
		if len(line) == 0 {
			delete(l.due, batch)
		}
	}
}
