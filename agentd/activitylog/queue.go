package activitylog

import (
	"sync"
	"time"
)

const (
	// writeTimeout is how long a caller waits for its line to be written.
	writeTimeout = 2 * time.Second
	// maxQueuedWrites limits the writes that wait for a hung disk. Later ones are dropped.
	maxQueuedWrites = 1000
)

// writeQueue runs writes one at a time, in order, and keeps a frozen disk from blocking their callers. The zero value is
// ready, and it is safe for concurrent use.
type writeQueue struct {
	mu      sync.Mutex
	pending []queuedWrite // the first one is running
	stalled bool          // a caller has stopped waiting, and no write has returned since
}

type queuedWrite struct {
	write func() bool
	ok    chan bool
}

// do runs write() and returns its result. If the disk hangs, do leaves the write in the queue and returns true. It returns
// false if the queue is full.
func (q *writeQueue) do(write func() bool) bool {
	w := queuedWrite{write, make(chan bool, 1)}
	q.mu.Lock()
	if len(q.pending) >= maxQueuedWrites {
		q.mu.Unlock()
		return false
	}
	q.pending = append(q.pending, w)
	if len(q.pending) == 1 {
		go q.drain(w) // a write cannot be cancelled, so this goroutine lives as long as the disk hangs
	}
	stalled := q.stalled
	q.mu.Unlock()

	if stalled {
		return true
	}
	select {
	case ok := <-w.ok:
		return ok
	case <-time.After(writeTimeout):
	}

	q.mu.Lock()
	defer q.mu.Unlock()
	q.stalled = len(q.pending) > 0
	return true
}

// drain runs the pending writes, of which w is the first.
func (q *writeQueue) drain(w queuedWrite) {
	for more := true; more; {
		ok := w.write()

		q.mu.Lock()
		w.ok <- ok
		q.stalled = false
		q.pending = q.pending[1:]
		if more = len(q.pending) > 0; more {
			w = q.pending[0]
		}
		q.mu.Unlock()
	}
}

func (q *writeQueue) isStalled() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.stalled
}
