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
//   - All incomplete bodies share one budget (see the bodies type).

// largeBody is the body size above which the plane verifies a machine's credential before reading the body. A
// check-in's body is usually much smaller, and reading it is cheaper than the extra lookup.
const largeBody = 4 << 10

// receive authenticates the caller as far as the headers allow, and then reads the body.
func (a *API) receive(rt *Route, c *call) error {
	c.complete = c.r.ContentLength == 0
	if !rt.Who.own() {
		if err := a.identify(rt, c); err != nil {
			return err
		}

		// Acquire a concurrency slot before reading the body, so that queued requests use no buffer memory. A
		// logout needs no slot, because somebody who has stolen the session may be holding all of its slots.
		if rt.Path != wire.PathLogout {
			var err error
			if c.leave, err = a.slots.enter(c.ctx(), a.shares(c.with, c.who)); err != nil {
				a.metrics.shed.Inc()
				return err
			}
		}
	}

	if c.complete {
		return nil
	}

	if (rt.Who == Machine || rt.Who == Sleeper) && (c.r.ContentLength > largeBody || c.r.ContentLength < 0) {
		if id, by := a.caller(c.r); !a.Store.Known(id, by) {
			if rt.Path == wire.PathCheckIn {
				a.metrics.checkIns[machinecred.Unknown].Inc()
			}
			return errUnauthorized
		}
	}

	return a.readBody(c, rt.MaxBody)
}

// identify finds the person or token that sent the request, and checks that this caller is allowed
// to use the route.
func (a *API) identify(rt *Route, c *call) error {
	token, ok := bearer(c.r)
	if !ok {
		return errUnauthorized
	}

	c.with = token.Digest()
	p, err := a.Store.Principal(c.ctx(), c.with, a.Now())
	if err := a.checkRestored(rt, p); err != nil {
		return err
	}

	if expired, is := errors.AsType[*store.ExpiredTokenError](err); is {
		c.announceEnd(expired.Token)
	}
	if errors.Is(err, store.ErrNotFound) {
		return errUnauthorized
	}
	if err != nil {
		return err
	}

	if !withinLimits(rt, p) {
		return errLimited
	}
	if !allowed(rt, p) {
		return errForbidden
	}

	c.who = p
	a.warnOfTokenEnd(c)
	a.warnOfOldRoot(c)
	return nil
}

// readBody reads the body into c.body. Most bodies arrive together with the headers
// and need one read. The others are registered in a.bodies until they are complete.
func (a *API) readBody(c *call, limit int64) (err error) {
	if c.r.ContentLength > limit {
		return errTooLarge
	}

	b := c.body[:0]
	var in *incoming
	defer func() {
		c.body = b
		if in != nil && a.bodies.leave(in) {
			c.complete, err = false, errShed
			a.metrics.shed.Inc()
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
			c.complete = true
			return nil
		case err != nil:
			return bad("the request body is incomplete")
		}

		if in == nil {
			in = a.bodies.enter(c.w)
		}
		a.bodies.grew(in, n, cap(b))
	}
}

// whole wraps a page handler so that it runs only after the entire body has arrived. Slow senders then cannot
// exhaust the concurrency limit of the web pages.
func (a *API) whole(page http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength != 0 {
			c := a.calls.Get().(*call)
			defer a.release(c)

			c.w, c.r = w, r
			if err := a.readBody(c, smallBody); err != nil {
				abandonBody(w, r)
				status, detail := a.explain(err)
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

// abandonFor is the maximum time for which net/http reads and discards the rest of a body after the answer. The
// connection is not closed at once, because a client that is still sending could then lose the answer.
const abandonFor = 5 * time.Second

// abandonBody must be called before answering a request whose body has not been fully read. Otherwise, net/http
// would wait for the rest of the body before it sends the answer.
func abandonBody(w http.ResponseWriter, r *http.Request) {
	if r.ContentLength == 0 {
		return
	}
	w.Header()["Connection"] = closeHeader
	http.NewResponseController(w).SetReadDeadline(time.Now().Add(abandonFor)) // ignore the error: the response writers in tests have no deadline
}

const (
	// unreadMost is the budget for the buffers of all incomplete bodies together, in bytes.
	unreadMost = 16 << 20
	// pace is the minimum expected transfer rate of a request body, in bytes per second (see the bodies type).
	pace = 1 << 10
)

// bodies tracks the request bodies that are still arriving. If their buffers together exceed the budget, the
// plane abandons the slowest bodies and closes their connections.
//
// Slowness is measured as lag: how far a body has fallen behind a minimum transfer rate (the constant
// "pace"). The lag grows as time passes and shrinks as bytes arrive, but never drops below zero. It therefore
// stays small on a fast enough link, and grows if somebody sends all but the last byte at once and then
// waits.
type bodies struct {
	most     int
	now      func() time.Time
	mu       sync.Mutex
	buffered int
	open     map[*incoming]struct{}
}

// incoming tracks a request body that is still being received.
type incoming struct {
	w       http.ResponseWriter
	size    int           // size of its buffer in bytes
	lag     time.Duration // how far the transfer was behind the minimum rate at the last update
	at      time.Time
	givenUp bool
}

func (in *incoming) lagAt(now time.Time) time.Duration { return in.lag + now.Sub(in.at) }

func (b *bodies) enter(w http.ResponseWriter) *incoming {
	in := &incoming{w: w, at: b.now()}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.open == nil {
		b.open = map[*incoming]struct{}{}
	}
	b.open[in] = struct{}{}
	return in
}

// grew records that n more bytes arrived and that the buffer has grown to size bytes.
func (b *bodies) grew(in *incoming, n, size int) {
	now := b.now()
	b.mu.Lock()
	defer b.mu.Unlock()

	if in.givenUp {
		return
	}

	in.lag = max(0, in.lagAt(now)-time.Duration(n)*time.Second/pace)
	in.at = now
	b.buffered += size - in.size
	in.size = size
	if b.buffered > b.most {
		b.relieve(now)
	}
}

// relieve abandons the slowest bodies. Sorting all bodies is expensive, so each call frees a sixteenth of the
// memory budget to keep calls rare. The caller holds b.mu.
func (b *bodies) relieve(now time.Time) {
	all := make([]*incoming, 0, len(b.open))
	for in := range b.open {
		all = append(all, in)
	}

	slices.SortFunc(all, func(x, y *incoming) int { return cmp.Compare(y.lagAt(now), x.lagAt(now)) })
	for _, in := range all {
		if b.buffered <= b.most-b.most/16 {
			return
		}
		in.givenUp = true
		b.remove(in)
		// A deadline in the past ends the read that waits for the rest of the body.
		http.NewResponseController(in.w).SetReadDeadline(time.Unix(1, 0))
	}
}

func (b *bodies) remove(in *incoming) {
	b.buffered -= in.size
	delete(b.open, in)
}

// leave stops tracking a body and reports whether it was abandoned.
func (b *bodies) leave(in *incoming) (givenUp bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !in.givenUp {
		b.remove(in)
	}
	return in.givenUp
}
