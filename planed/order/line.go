package order

import (
	"maps"
	"sync"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

const (
	// maxSeats limits Batch.Seats, and with it the claims that one batch invites.
	maxSeats = 100
	// lineDepth is how many machines stand in line for each seat. The last of them waits for less than a minute, because
	// an agent takes a longer wait to mean that it need not ask again.
	lineDepth = 25
)

// Seats returns how many waiting machines are invited to ask within Soon: as many as the batch has places, but between
// SmallBatch and maxSeats.
func (b *Batch) Seats() int {
	places := b.Pacing.Parallel
	if places == 0 {
		places = max(b.Pacing.Canary, b.Pacing.MaxFailed+b.Succeeded)
	}
	return min(max(places, SmallBatch), maxSeats)
}

// Lines tells the machines that wait for a place when to ask again. Each is told to wait for as long as the line takes
// to pass at Batch.Seats machines per Soon. The claims of a batch therefore arrive at that rate, however many machines
// wait, and a free place is soon taken. A machine joins by asking, so one that is away delays nobody.
//
// Lines is advice and gives no right to a place. Each replica keeps its own in memory. The zero value is ready for use,
// and is safe for concurrent use.
type Lines struct {
	mu    sync.Mutex
	due   map[uint64]map[uint64]time.Time // by the numbers of the batch and the order: when the machine will ask
	swept time.Time
}

// Join puts a machine into the line for its first order that waits only for a place in a lively batch, and returns when
// it should ask again. It returns Every if there is no such order, or if the line is full.
func (l *Lines) Join(queue []Entry, c Claim, now time.Time) time.Duration {
	if e := nextInLine(queue, c, now); e != nil {
		return l.join(e, now)
	}
	return Every
}

// nextInLine returns the first order that waits only for a place in a lively batch, or nil.
func nextInLine(queue []Entry, c Claim, now time.Time) *Entry {
	for i := range queue {
		e := &queue[i]
		paced := e.Gate == wire.OrderWaitsCanary || e.Gate == wire.OrderWaitsPlace
		if paced && e.FreesPlaceSoon && e.ready(c, now) && !behind(queue, e, now) {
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
	if len(line) >= lineDepth*e.Seats {
		return Every
	}
	wait := max(Soon, Soon*time.Duration(len(line)+1)/time.Duration(e.Seats))
	line[e.Number] = now.Add(wait)
	return wait
}

// Leave takes an order that was handed out off its line.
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
