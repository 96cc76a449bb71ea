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
	// maxUnsent limits the events that are waiting to be sent. maxRetained limits the events that are kept after
	// sending, in case the reader reconnects. maxRetained exceeds the data that can be in flight on a connection.
	// Both limits are in bytes of encoded events.
	maxUnsent   = 2 << 20
	maxRetained = 4 << 20
	// eventOverhead is the memory overhead per stored event, in bytes.
	eventOverhead = 32
)

// errReaderReplaced is returned to a reader that was disconnected, usually because another reader has
// replaced it.
var errReaderReplaced = errors.New("this connection no longer receives events from the watch")

// eventQueue is the queue between a watch and its reader. It holds encoded events, whose numbers start at 1. The
// append method waits for the reader when the queue is full, so no event is dropped before it was sent.
type eventQueue struct {
	watchID string

	mu                sync.Mutex
	encodedEvents     [][]byte // the stored events, the oldest first
	oldestSeq         uint64
	nextSendSeq       uint64 // number of the next event for the reader
	unsentBytes       int
	sentRetainedBytes int
	lastKey           eventKey // key of the last event
	readerID          int      // number of the current reader
	ended             bool
	changed           chan struct{} // closed and replaced at every change
}

// eventKey is used to detect duplicates: consecutive events with equal keys report the same change.
type eventKey struct {
	eventType string
	path      wire.Bytes
}

func newEventQueue(id string) *eventQueue {
	return &eventQueue{watchID: id, oldestSeq: 1, nextSendSeq: 1, changed: make(chan struct{})}
}

func (e *eventQueue) notify() {
	close(e.changed)
	e.changed = make(chan struct{})
}

// append adds an event. If the queue is full, it blocks until there is space and returns waited=true. It skips
// a duplicate of the previous event if that event is still unsent.
func (e *eventQueue) append(ctx context.Context, ev wire.WatchEvent) (waited bool, err error) {
	k := eventKey{ev.Event, ev.Path}
	repeats := ev.Event == wire.WatchModified || ev.Event == wire.WatchAttributes
	for {
		e.mu.Lock()
		if repeats && k == e.lastKey && e.nextSendSeq < e.oldestSeq+uint64(len(e.encodedEvents)) {
			e.mu.Unlock()
			return waited, nil
		}
		if e.unsentBytes < maxUnsent {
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

	ev.ResumeToken = e.watchID + "." + strconv.FormatUint(e.oldestSeq+uint64(len(e.encodedEvents)), 10)
	line, err := json.Marshal(ev)
	if err != nil {
		return waited, err
	}

	e.encodedEvents = append(e.encodedEvents, append(line, '\n'))
	e.unsentBytes += len(line) + eventOverhead
	e.lastKey = k
	e.notify()
	return waited, nil
}

// end marks the end of the event stream and wakes a waiting reader.
func (e *eventQueue) end() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.ended = true
	e.notify()
}

// attach registers the caller as the queue's only reader. `after` is the number of the last event that the
// caller has received. If the following events are no longer available, attach returns false.
func (e *eventQueue) attach(after uint64) (reader int, ok bool) {
	e.mu.Lock()
	defer e.mu.Unlock()

	end := e.oldestSeq + uint64(len(e.encodedEvents))
	if after+1 < e.oldestSeq || after+1 > end || after+1 > e.nextSendSeq {
		return 0, false
	}

	for n := after + 1; n < e.nextSendSeq; n++ {
		size := len(e.encodedEvents[n-e.oldestSeq]) - 1 + eventOverhead
		e.unsentBytes, e.sentRetainedBytes = e.unsentBytes+size, e.sentRetainedBytes-size
	}

	e.nextSendSeq = after + 1
	e.readerID++
	e.notify()
	return e.readerID, true
}

// detach removes the reader, unless another one has replaced it.
func (e *eventQueue) detach(reader int) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.readerID != reader {
		return false
	}
	e.readerID++
	e.notify()
	return true
}

// take waits for events and appends roughly `max` bytes of them to buf. Once the stream has ended and every
// event has been taken, it returns buf unchanged.
func (e *eventQueue) take(ctx context.Context, reader int, buf []byte, max int) ([]byte, error) {
	for {
		e.mu.Lock()
		if e.readerID != reader {
			e.mu.Unlock()
			return buf, errReaderReplaced
		}
		end := e.oldestSeq + uint64(len(e.encodedEvents))
		if e.nextSendSeq < end {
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

	for end := e.oldestSeq + uint64(len(e.encodedEvents)); e.nextSendSeq < end && len(buf) < max; e.nextSendSeq++ {
		line := e.encodedEvents[e.nextSendSeq-e.oldestSeq]
		buf = append(buf, line...)
		size := len(line) - 1 + eventOverhead
		e.unsentBytes, e.sentRetainedBytes = e.unsentBytes-size, e.sentRetainedBytes+size
	}

	drop := 0
	for ; e.sentRetainedBytes > maxRetained; drop++ {
		e.sentRetainedBytes -= len(e.encodedEvents[drop]) - 1 + eventOverhead
		e.encodedEvents[drop] = nil
	}

	if drop > 0 {
		e.encodedEvents, e.oldestSeq = e.encodedEvents[drop:], e.oldestSeq+uint64(drop)
	}

	e.notify()
	return buf, nil
}
