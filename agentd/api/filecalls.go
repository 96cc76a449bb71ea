package api

import (
	"errors"
	"net/http"
	"os"
	"sync"
	"time"
)

const (
	// maxFileCalls is the maximum number of concurrent file requests.
	maxFileCalls = 128
	// slowClientThreshold is how long a client may take to transfer one piece of a file before it is considered slow. Once
	// maxFileCalls is reached, a new request can evict a slow client's request.
	slowClientThreshold = 5 * time.Second
)

// fileCallSet holds the file requests in progress. If the limit is reached, a new request evicts the request
// whose client has kept agentd waiting longest. Slow, sleeping or disconnected clients therefore cannot block
// the others.
type fileCallSet struct {
	mu   sync.Mutex
	open map[*fileCall]struct{}
}

// begin registers a request. It returns nil if the limit is reached and no request is slow enough to evict.
func (c *fileCallSet) begin(w http.ResponseWriter) *fileCall {
	c.mu.Lock()
	defer c.mu.Unlock()

	if len(c.open) >= maxFileCalls {
		var slowest *fileCall
		longest := slowClientThreshold
		for n := range c.open {
			if waited := n.currentWait(); waited >= longest {
				slowest, longest = n, waited
			}
		}

		if slowest == nil {
			return nil
		}

		slowest.abort()
		delete(c.open, slowest)
	}

	if c.open == nil {
		c.open = map[*fileCall]struct{}{}
	}

	n := &fileCall{rc: http.NewResponseController(w)}
	c.open[n] = struct{}{}
	return n
}

func (c *fileCallSet) count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.open)
}

func (c *fileCallSet) end(n *fileCall) {
	c.mu.Lock()
	delete(c.open, n)
	c.mu.Unlock()
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.timedOut { // clear the deadlines for the next request on this connection
		n.rc.SetReadDeadline(time.Time{})
		n.rc.SetWriteDeadline(time.Time{})
	}
}

// fileCall is a file request. It measures how long its client takes to transfer the current piece of the file.
type fileCall struct {
	rc *http.ResponseController

	mu           sync.Mutex
	pieceBytes   int                   // bytes transferred so far in the current piece
	pieceWait    time.Duration         // time spent waiting for the client during this piece
	pendingSince time.Time             // when the pending read or write began; zero if none is pending
	setDeadline  func(time.Time) error // sets the deadline of the pending read or write
	timedOut     bool                  // the client was too slow, so its request is being ended
}

// transfer performs one read or write on the client's connection. It sets a deadline with setDeadline() and then
// calls do(p).
func (n *fileCall) transfer(p []byte, do func([]byte) (int, error), setDeadline func(time.Time) error) (int, error) {
	n.mu.Lock()
	n.pendingSince, n.setDeadline = time.Now(), setDeadline
	if n.timedOut {
		setDeadline(longAgo)
	} else {
		setDeadline(n.pendingSince.Add(stallTimeout))
	}
	n.mu.Unlock()

	done, err := do(p)
	n.mu.Lock()
	defer n.mu.Unlock()

	n.pieceWait += time.Since(n.pendingSince)
	n.pendingSince = time.Time{}
	if n.pieceBytes += done; n.pieceBytes >= pieceSize {
		n.pieceBytes, n.pieceWait = 0, 0
	}

	n.timedOut = n.timedOut || errors.Is(err, os.ErrDeadlineExceeded)
	return done, err
}

// currentWait returns how long the client has kept agentd waiting for the current piece, or 0 if
// agentd is not waiting.
func (n *fileCall) currentWait() time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.pendingSince.IsZero() {
		return 0
	}
	return n.pieceWait + time.Since(n.pendingSince)
}

// longAgo is a time in the past. Setting it as a deadline interrupts pending reads and writes.
var longAgo = time.Unix(1, 0)

// abort ends the request because its client is too slow.
func (n *fileCall) abort() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.timedOut = true; !n.pendingSince.IsZero() {
		n.setDeadline(longAgo)
	}
}
