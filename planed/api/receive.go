package api

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
)

// Anybody can open a connection and claim to send a large request body. The memory for bodies is therefore
// limited in three ways:
//
//   - The plane checks a person's session or token before it reads the first byte
//     of the body. If the body is large, it also checks the credential of a machine
//     first.
//   - The buffer of a body grows with the bytes that arrived, not with the length
//     that was announced.
//   - All incomplete bodies share one budget (see bodyTracker).

// authFirstBodyBytes is the body size above which the plane verifies a machine's credential before reading the body. A
// check-in's body is usually much smaller, and reading it is cheaper than the extra lookup.
const authFirstBodyBytes = 4 << 10

// authenticateAndReadBody authenticates the caller as far as the headers allow, and then reads the body.
func (a *API) authenticateAndReadBody(rt *Route, c *call) error {
	c.bodyFullyRead = c.r.ContentLength == 0
	if !rt.Caller.handlerAuthenticates() {
		if err := a.authorizeUserOrToken(rt, c); err != nil {
			return err
		}

		// Acquire a concurrency slot before reading the body, so that queued requests use no buffer memory. A
		// logout needs no slot, because somebody who has stolen the session may be holding all of its slots.
		if rt.Path != wire.PathLogout {
			var err error
			if c.releaseSlots, err = a.callerConcurrency.acquire(c.ctx(), a.callerConcurrencyLimits(c.credentialDigest, c.principal)); err != nil {
				a.metrics.requestsShed.Inc()
				return err
			}
		}
	}

	if c.bodyFullyRead {
		return nil
	}

	isMachineRoute := rt.Caller == Machine || rt.Caller == UngatedMachine
	mayBeLarge := c.r.ContentLength > authFirstBodyBytes || c.r.ContentLength < 0
	if isMachineRoute && mayBeLarge {
		if id, by := a.identifyMachine(c.r); !a.Store.KnowsCredential(id, by) {
			if rt.Path == wire.PathCheckIn {
				a.metrics.checkInsByValidity[machinecred.Unknown].Inc()
			}
			return errUnauthorized
		}
	}

	return a.readBody(c, rt.MaxBody)
}

// authorizeUserOrToken finds the person or token that sent the request, and checks that this caller is allowed
// to use the route.
func (a *API) authorizeUserOrToken(rt *Route, c *call) error {
	token, ok := bearerToken(c.r)
	if !ok {
		return errUnauthorized
	}

	c.credentialDigest = token.Digest()
	p, err := a.Store.Principal(c.ctx(), c.credentialDigest, a.Now())
	if err := a.refuseCallerWhileRestored(rt, p); err != nil {
		return err
	}

	if expired, is := errors.AsType[*store.ExpiredTokenError](err); is {
		c.setTokenExpiryHeader(expired.Token)
	}
	if errors.Is(err, store.ErrNotFound) {
		return errUnauthorized
	}
	if err != nil {
		return err
	}

	if !passesLimitedKeyCheck(rt, p) {
		return errLimitedKey
	}
	if !mayUseRoute(rt, p) {
		return errForbidden
	}

	c.principal = p
	a.setHeaderIfTokenExpiring(c)
	a.recordTokenRootsAndWarn(c)
	return nil
}

// readBody reads the body into c.body. Most bodies arrive together with the headers
// and need one read. The others are registered in a.incomingBodies until they are complete.
func (a *API) readBody(c *call, limit int64) (err error) {
	if c.r.ContentLength > limit {
		return errTooLarge
	}

	b := c.body[:0]
	var in *incomingBody
	defer func() {
		c.body = b
		if in != nil && a.incomingBodies.untrack(in) {
			c.bodyFullyRead, err = false, errOverloaded
			a.metrics.requestsShed.Inc()
		}
	}()

	for {
		if len(b) == cap(b) {
			b = slices.Grow(b, 512)
		}

		n, err := c.r.Body.Read(b[len(b):min(int64(cap(b)), limit+1)])
		b = b[:len(b)+n]
		switch {
		case int64(len(b)) > limit:
			return errTooLarge
		case err == io.EOF:
			c.bodyFullyRead = true
			return nil
		case err != nil:
			return badRequestf("the request body is incomplete")
		}

		if in == nil {
			in = a.incomingBodies.track(c.w)
		}
		a.incomingBodies.recordProgress(in, n, cap(b))
	}
}

// withBufferedBody wraps a page handler so that it runs only after the entire body has arrived. Slow senders then cannot
// exhaust the concurrency limit of the web pages.
func (a *API) withBufferedBody(page http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength != 0 {
			c := a.callPool.Get().(*call)
			defer a.recycleCall(c)

			c.w, c.r = w, r
			if err := a.readBody(c, smallBody); err != nil {
				abandonBody(w, r)
				status, detail := a.errorResponse(err)
				setRetryAfter(w, status, err)
				writeError(w, status, detail)
				return
			}

			r = r.WithContext(r.Context()) // copy the request, because net/http still needs the original r.Body
			r.Body = io.NopCloser(bytes.NewReader(c.body))
		}

		page.ServeHTTP(w, r)
	})
}

// discardBodyTimeout is the maximum time for which net/http reads and discards the rest of a body after the answer. The
// connection is not closed at once, because a client that is still sending could then lose the answer.
const discardBodyTimeout = 5 * time.Second

// abandonBody must be called before answering a request whose body has not been fully read. Otherwise, net/http
// would wait for the rest of the body before it sends the answer.
func abandonBody(w http.ResponseWriter, r *http.Request) {
	if r.ContentLength == 0 {
		return
	}
	w.Header()["Connection"] = closeHeader
	http.NewResponseController(w).SetReadDeadline(time.Now().Add(discardBodyTimeout)) // ignore the error: the response writers in tests have no deadline
}

const (
	// bodyBudgetBytes is the budget for the buffers of all incomplete bodies together, in bytes.
	bodyBudgetBytes = 16 << 20
	// minBodyRate is the minimum expected transfer rate of a request body, in bytes per second (see bodyTracker).
	minBodyRate = 1 << 10
)

// bodyTracker tracks the request bodies that are still arriving. If their buffers together exceed the budget, the
// plane abandons the slowest bodies and closes their connections.
//
// Slowness is measured as lag: how far a body has fallen behind a minimum transfer rate (the constant
// minBodyRate). The lag grows as time passes and shrinks as bytes arrive, but never drops below zero. It therefore
// stays small on a fast enough link, and grows if somebody sends all but the last byte at once and then
// waits.
type bodyTracker struct {
	budgetBytes   int
	now           func() time.Time
	mu            sync.Mutex
	bufferedBytes int
	inFlight      map[*incomingBody]struct{}
}

// incomingBody tracks a request body that is still being received.
type incomingBody struct {
	w                http.ResponseWriter
	bufferBytes      int           // size of its buffer in bytes
	lagBehindMinRate time.Duration // how far the transfer was behind the minimum rate at the last update
	updatedAt        time.Time
	abandoned        bool
}

func (in *incomingBody) lagAt(now time.Time) time.Duration {
	return in.lagBehindMinRate + now.Sub(in.updatedAt)
}

func (b *bodyTracker) track(w http.ResponseWriter) *incomingBody {
	in := &incomingBody{w: w, updatedAt: b.now()}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.inFlight == nil {
		b.inFlight = map[*incomingBody]struct{}{}
	}
	b.inFlight[in] = struct{}{}
	return in
}

// recordProgress records that n more bytes arrived and that the buffer has grown to size bytes.
func (b *bodyTracker) recordProgress(in *incomingBody, n, size int) {
	now := b.now()
	b.mu.Lock()
	defer b.mu.Unlock()

	if in.abandoned {
		return
	}

	in.lagBehindMinRate = max(0, in.lagAt(now)-time.Duration(n)*time.Second/minBodyRate)
	in.updatedAt = now
	b.bufferedBytes += size - in.bufferBytes
	in.bufferBytes = size
	if b.bufferedBytes > b.budgetBytes {
		b.abandonSlowest(now)
	}
}

// abandonSlowest abandons the slowest bodies. Sorting all bodies is expensive, so each call frees a sixteenth of the
// memory budget to keep calls rare. The caller holds b.mu.
func (b *bodyTracker) abandonSlowest(now time.Time) {
	all := make([]*incomingBody, 0, len(b.inFlight))
	for in := range b.inFlight {
		all = append(all, in)
	}

	slices.SortFunc(all, func(x, y *incomingBody) int { return cmp.Compare(y.lagAt(now), x.lagAt(now)) })
	for _, in := range all {
		if b.bufferedBytes <= b.budgetBytes-b.budgetBytes/16 {
			return
		}
		in.abandoned = true
		b.remove(in)
		// A deadline in the past ends the read that waits for the rest of the body.
		http.NewResponseController(in.w).SetReadDeadline(time.Unix(1, 0))
	}
}

func (b *bodyTracker) remove(in *incomingBody) {
	b.bufferedBytes -= in.bufferBytes
	delete(b.inFlight, in)
}

// untrack stops tracking a body and reports whether it was abandoned.
func (b *bodyTracker) untrack(in *incomingBody) (givenUp bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !in.abandoned {
		b.remove(in)
	}
	return in.abandoned
}
