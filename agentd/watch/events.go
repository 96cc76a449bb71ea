package watch

import (
	"context"
	"encoding/json"
	"errors"
	"strconv"
	"sync"

	"fleet.example/fleet/core/protocol/wire"
)

const (
	// maxUnsent limits the events that are waiting to be sent. maxKept limits the events that are kept after
	// sending, in case the reader reconnects. maxKept exceeds the data that can be in flight on a connection.
	// Both limits are in bytes of encoded events.
	maxUnsent = 2 << 20
	maxKept   = 4 << 20
	// lineCost is the memory overhead per stored event, in bytes.
	lineCost = 32
)

// errReplaced is returned to a reader that was disconnected, usually because another reader has
// replaced it.
var errReplaced = errors.New("this connection no longer receives events from the watch")

// events is the queue between a watch and its reader. It holds encoded events, whose numbers start at 1. The
// append method waits for the reader when the queue is full, so no event is dropped before it was sent.
type events struct {
	id string

	mu      sync.Mutex
	lines   [][]byte // the stored events, the oldest first
	first   uint64
	next    uint64 // number of the next event for the reader
	unsent  int
	kept    int
	last    key // key of the last event
	reader  int // number of the current reader
	ended   bool
	changed chan struct{} // closed and replaced at every change
}

// key is used to detect duplicates: consecutive events with equal keys report the same change.
type key struct {
	event string
	path  wire.Bytes
}

func newEvents(id string) *events {
	return &events{id: id, first: 1, next: 1, changed: make(chan struct{})}
}

func (e *events) notify() {
	close(e.changed)
	e.changed = make(chan struct{})
}

// append adds an event. If the queue is full, it blocks until there is space and returns waited=true. It skips
// a duplicate of the previous event if that event is still unsent.
func (e *events) append(ctx context.Context, ev wire.WatchEvent) (waited bool, err error) {
	k := key{ev.Event, ev.Path}
	repeats := ev.Event == wire.WatchModified || ev.Event == wire.WatchAttributes
	for {
		e.mu.Lock()
		if repeats && k == e.last && e.next < e.first+uint64(len(e.lines)) {
			e.mu.Unlock()
			return waited, nil
		}
		if e.unsent < maxUnsent {
			break
		}
		changed := e.changed
		e.mu.Unlock()

		waited = true
		select {
		case <-changed:
		case <-ctx.Done():
			return waited, ctx.Err()
		}
	}
	defer e.mu.Unlock()

	ev.Token = e.id + "." + strconv.FormatUint(e.first+uint64(len(e.lines)), 10)
	line, err := json.Marshal(ev)
	if err != nil {
		return waited, err
	}

	e.lines = append(e.lines, append(line, '\n'))
	e.unsent += len(line) + lineCost
	e.last = k
	e.notify()
	return waited, nil
}

// end marks the end of the event stream and wakes a waiting reader.
func (e *events) end() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.ended = true
	e.notify()
}

// attach registers the caller as the queue's only reader. `after` is the number of the last event that the
// caller has received. If the following events are no longer available, attach returns false.
func (e *events) attach(after uint64) (reader int, ok bool) {
	e.mu.Lock()
	defer e.mu.Unlock()

	end := e.first + uint64(len(e.lines))
	if after+1 < e.first || after+1 > end || after+1 > e.next {
		return 0, false
	}

	for n := after + 1; n < e.next; n++ {
		size := len(e.lines[n-e.first]) - 1 + lineCost
		e.unsent, e.kept = e.unsent+size, e.kept-size
	}

	e.next = after + 1
	e.reader++
	e.notify()
	return e.reader, true
}

// detach removes the reader, unless another one has replaced it.
func (e *events) detach(reader int) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.reader != reader {
		return false
	}
	e.reader++
	e.notify()
	return true
}

// take waits for events and appends roughly `max` bytes of them to buf. Once the stream has ended and every
// event has been taken, it returns buf unchanged.
func (e *events) take(ctx context.Context, reader int, buf []byte, max int) ([]byte, error) {
	for {
		e.mu.Lock()
		if e.reader != reader {
			e.mu.Unlock()
			return buf, errReplaced
		}
		end := e.first + uint64(len(e.lines))
		if e.next < end {
			break
		}
		over, changed := e.ended, e.changed
		e.mu.Unlock()

		if over {
			return buf, nil
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return buf, ctx.Err()
		}
	}
	defer e.mu.Unlock()

	for end := e.first + uint64(len(e.lines)); e.next < end && len(buf) < max; e.next++ {
		line := e.lines[e.next-e.first]
		buf = append(buf, line...)
		size := len(line) - 1 + lineCost
		e.unsent, e.kept = e.unsent-size, e.kept+size
	}

	drop := 0
	for ; e.kept > maxKept; drop++ {
		e.kept -= len(e.lines[drop]) - 1 + lineCost
		e.lines[drop] = nil
	}

	if drop > 0 {
		e.lines, e.first = e.lines[drop:], e.first+uint64(drop)
	}

	e.notify()
	return buf, nil
}
