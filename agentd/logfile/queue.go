package logfile

import (
	"bytes"
	"fmt"
	"io"
	"sync/atomic"
	"time"
)

// maxQueued is the maximum number of log lines that can be queued while the disk is slow.
const maxQueued = 1024

// Queue is an io.Writer for whole lines. Write never waits, so a disk that hangs cannot block the code that
// writes to the log (R17). One goroutine writes the lines to the underlying writer. If the queue is full, new
// lines are dropped, and the number of dropped lines is logged. Queue is safe for concurrent use.
type Queue struct {
	out     io.Writer
	items   chan queueItem
	dropped atomic.Int64
}

// queueItem is an entry of the queue: a line, or a channel that is closed when all earlier lines are
// written (see Flush).
type queueItem struct {
	line    []byte
	flushed chan struct{}
}

// NewQueue returns a Queue that writes to the given writer until the process ends.
func NewQueue(to io.Writer) *Queue {
	q := &Queue{out: to, items: make(chan queueItem, maxQueued)}
	go q.run()
	return q
}

// Write queues a copy of p. It never fails.
func (q *Queue) Write(p []byte) (int, error) {
	select {
	case q.items <- queueItem{line: bytes.Clone(p)}:
	default:
		q.dropped.Add(1)
	}
	return len(p), nil
}

func (q *Queue) run() {
	for i := range q.items {
		if i.flushed == nil {
			q.out.Write(i.line)
		}

		if len(q.items) == 0 {
			if n := q.dropped.Swap(0); n > 0 {
				fmt.Fprintf(q.out, "%s [WARN]  agentd: the disk was too slow, so log lines were dropped: lines=%d\n",
					time.Now().UTC().Format("2006-01-02T15:04:05.000Z0700"), n)
			}
		}

		if i.flushed != nil {
			close(i.flushed)
		}
	}
}

// Flush waits until all lines queued so far are written, or until `limit` has passed. Call it before the
// process ends.
func (q *Queue) Flush(limit time.Duration) {
	late := time.After(limit)
	flushed := make(chan struct{})
	select {
	case q.items <- queueItem{flushed: flushed}:
	case <-late:
		return
	}
	select {
	case <-flushed:
	case <-late:
	}
}
