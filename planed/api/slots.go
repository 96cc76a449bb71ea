package api

import (
	"context"
	"sync"
	"time"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/store"
)

// slots limits the concurrent requests per session, token, key and person. A request runs until the caller has
// read the answer, and lists can be long. Without this limit, somebody with a single token could reach
// MaxConcurrent by reading many lists slowly. The plane would then refuse the requests of all other people.
//
// Requests over the limit are queued. Queued requests do not count towards MaxConcurrent.
type slots struct {
	mu sync.Mutex
	of map[string]*queue
}

// queue tracks the running and waiting requests of one session, token, key or person.
type queue struct {
	running chan struct{} // contains one element for each running request
	all     int           // number of requests that run or wait
}

// slotWait is the maximum time that a request waits for a slot. After that, the plane refuses the
// request.
const slotWait = 10 * time.Second

// share is the limit on concurrent requests for one session, token, key or person.
type share struct {
	account string
	most    int
}

// shares returns the concurrency limits that apply to a session or token. Each person may use a sixteenth of
// MaxConcurrent. The limits per session and per key are lower, so a thief who has stolen either cannot block
// the requests that would revoke it.
func (a *API) shares(with secret.Digest, who store.Principal) []share {
	var all []share
	part := 64
	for _, account := range accounts(with, who) {
		all = append(all, share{account.name, max(1, a.MaxConcurrent/part)})
		part /= 2
	}
	return all
}

// enter waits until the request can run. On success, the caller must call the returned function when the
// request has ended.
func (s *slots) enter(ctx context.Context, shares []share) (leave func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, slotWait)
	defer cancel()

	for i, sh := range shares {
		q := s.join(sh)
		select {
		case q.running <- struct{}{}:
		case <-ctx.Done():
			s.quit(sh, false)
			s.leave(shares[:i])
			return nil, errShed
		}
	}

	return func() { s.leave(shares) }, nil
}

func (s *slots) join(sh share) *queue {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.of == nil {
		s.of = map[string]*queue{}
	}

	q := s.of[sh.account]
	if q == nil {
		q = &queue{running: make(chan struct{}, sh.most)}
		s.of[sh.account] = q
	}

	q.all++
	return q
}

// leave releases the slots of a request that has ended.
func (s *slots) leave(shares []share) {
	for _, sh := range shares {
		s.quit(sh, true)
	}
}

// quit removes a request from its queue, and deletes the queue if it is now empty. If "ran" is true, quit
// also releases the request's slot.
func (s *slots) quit(sh share, ran bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.of[sh.account]
	if ran {
		<-q.running
	}
	if q.all--; q.all == 0 {
		delete(s.of, sh.account)
	}
}
