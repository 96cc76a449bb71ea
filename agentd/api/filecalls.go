package api

import (
	"errors"
	"net/http"
	"os"
	"sync"
	"time"
)

const (
	// maxFileRequests is the maximum number of concurrent file requests.
	maxFileRequests = 128
	// slowClientThreshold is how long a client may take to transfer one piece of a file before it is considered slow. Once
	// maxFileRequests is reached, a new request can evict a slow client's request.
	slowClientThreshold = 5 * time.Second
)

// fileRequestSet holds the file requests in progress. If the limit is reached, a new request evicts the request
// whose client has kept agentd waiting longest. Slow, sleeping or disconnected clients therefore cannot block
// the others.
type fileRequestSet struct {
	mu   sync.Mutex
	open map[*fileRequest]struct{}
}

// admitOrEvict registers a request. It returns nil if the limit is reached and no request is slow enough to evict.
func (s *fileRequestSet) admitOrEvict(w http.ResponseWriter) *fileRequest {
	s.mu.Lock()
	defer s.mu.Unlock()

	if len(s.open) >= maxFileRequests {
		var slowest *fileRequest
		longest := slowClientThreshold
		for n := range s.open {
			if waited := n.currentClientWait(); waited >= longest {
				slowest, longest = n, waited
			}
		}

		if slowest == nil {
			return nil
		}

		slowest.abort()
		delete(s.open, slowest)
	}

	if s.open == nil {
		s.open = map[*fileRequest]struct{}{}
	}

	n := &fileRequest{rc: http.NewResponseController(w)}
	s.open[n] = struct{}{}
	return n
}

func (s *fileRequestSet) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.open)
}

func (s *fileRequestSet) end(n *fileRequest) {
	s.mu.Lock()
	delete(s.open, n)
	s.mu.Unlock()
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.timedOut { // clear the deadlines for the next request on this connection
		n.rc.SetReadDeadline(time.Time{})
		n.rc.SetWriteDeadline(time.Time{})
	}
}

// fileRequest is a file request. It measures how long its client takes to transfer the current piece of the file.
type fileRequest struct {
	rc *http.ResponseController

	mu              sync.Mutex
	pieceBytesDone  int                   // bytes transferred so far in the current piece
	pieceClientWait time.Duration         // time spent waiting for the client during this piece
	ioPendingSince  time.Time             // when the pending read or write began; zero if none is pending
	setDeadline     func(time.Time) error // sets the deadline of the pending read or write
	timedOut        bool                  // the client was too slow, so its request is being ended
}

// timedTransfer performs one read or write on the client's connection. It sets a deadline with setDeadline() and then
// calls do(p).
func (r *fileRequest) timedTransfer(p []byte, do func([]byte) (int, error), setDeadline func(time.Time) error) (int, error) {
	r.mu.Lock()
	r.ioPendingSince, r.setDeadline = time.Now(), setDeadline
	if r.timedOut {
		setDeadline(longAgo)
	} else {
		setDeadline(r.ioPendingSince.Add(stallTimeout))
	}
	r.mu.Unlock()

	done, err := do(p)
	r.mu.Lock()
	defer r.mu.Unlock()

	r.pieceClientWait += time.Since(r.ioPendingSince)
	r.ioPendingSince = time.Time{}
	if r.pieceBytesDone += done; r.pieceBytesDone >= pieceSize {
		r.pieceBytesDone, r.pieceClientWait = 0, 0
	}

	r.timedOut = r.timedOut || errors.Is(err, os.ErrDeadlineExceeded)
	return done, err
}

// currentClientWait returns how long the client has kept agentd waiting for the current piece, or 0 if
// agentd is not waiting.
func (r *fileRequest) currentClientWait() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ioPendingSince.IsZero() {
		return 0
	}
	return r.pieceClientWait + time.Since(r.ioPendingSince)
}

// longAgo is a time in the past. Setting it as a deadline interrupts pending reads and writes.
var longAgo = time.Unix(1, 0)

// abort ends the request because its client is too slow.
func (r *fileRequest) abort() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.timedOut = true; !r.ioPendingSince.IsZero() {
		r.setDeadline(longAgo)
	}
}
