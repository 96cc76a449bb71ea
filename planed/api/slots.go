package api

import (
	"context"
	"sync"
	"time"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/store"
)

// concurrencyLimiter limits the concurrent requests per session, token, key and person. A request runs until the caller has
// read the answer, and lists can be long. Without this limit, somebody with a single token could reach
// MaxConcurrentPerClass by reading many lists slowly. The plane would then refuse the requests of all other people.
//
// Requests over the limit are queued. Queued requests do not count towards MaxConcurrentPerClass.
type concurrencyLimiter struct {
	mu             sync.Mutex
	queueByAccount map[string]*requestQueue
}

// requestQueue tracks the running and waiting requests of one session, token, key or person.
type requestQueue struct {
	runningSlots     chan struct{} // contains one element for each running request
	runningOrWaiting int           // number of requests that run or wait
}

// slotTimeout is the maximum time that a request waits for a slot. After that, the plane refuses the
// request.
const slotTimeout = 10 * time.Second

// accountLimit is the limit on concurrent requests for one session, token, key or person.
type accountLimit struct {
	account       string
	maxConcurrent int
}

// callerConcurrencyLimits returns the concurrency limits that apply to a session or token. Each person may use a sixteenth of
// MaxConcurrentPerClass. The limits per session and per key are lower, so a thief who has stolen either cannot block
// the requests that would revoke it.
func (a *API) callerConcurrencyLimits(with secret.Digest, who store.Principal) []accountLimit {
	var all []accountLimit
	part := 64
	for _, account := range changeQuotaBuckets(with, who) {
		all = append(all, accountLimit{account.name, max(1, a.MaxConcurrentPerClass/part)})
		part /= 2
	}
	return all
}

// acquire waits until the request can run. On success, the caller must call the returned function when the
// request has ended.
func (l *concurrencyLimiter) acquire(ctx context.Context, shares []accountLimit) (leave func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, slotTimeout)
	defer cancel()

	for i, sh := range shares {
		q := l.joinQueue(sh)
		select {
		case q.runningSlots <- struct{}{}:
		case <-ctx.Done():
			l.leaveQueue(sh, false)
			l.release(shares[:i])
			return nil, errOverloaded
		}
	}

	return func() { l.release(shares) }, nil
}

func (l *concurrencyLimiter) joinQueue(sh accountLimit) *requestQueue {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.queueByAccount == nil {
		l.queueByAccount = map[string]*requestQueue{}
	}

	q := l.queueByAccount[sh.account]
	if q == nil {
		q = &requestQueue{runningSlots: make(chan struct{}, sh.maxConcurrent)}
		l.queueByAccount[sh.account] = q
	}

	q.runningOrWaiting++
	return q
}

// release releases the slots of a request that has ended.
func (l *concurrencyLimiter) release(shares []accountLimit) {
	for _, sh := range shares {
		l.leaveQueue(sh, true)
	}
}

// leaveQueue removes a request from its queue, and deletes the queue if it is now empty. If "ran" is true, leaveQueue
// also releases the request's slot.
func (l *concurrencyLimiter) leaveQueue(sh accountLimit, ran bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	q := l.queueByAccount[sh.account]
	if ran {
		<-q.runningSlots
	}
	if q.runningOrWaiting--; q.runningOrWaiting == 0 {
		delete(l.queueByAccount, sh.account)
	}
}
