package planeclient

import (
	"context"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/protocol/alpn"
)

// maxPooledPlanes is the maximum number of planes in a TransportPool.
const maxPooledPlanes = 16

// TransportPool is a pool of connections to planes, for use by a process that runs many commands. Two clients
// share a connection if they have the same URL and verify the plane with the same root certificates. They do
// not share tokens: every request contains the token of its client. An idle connection is closed after 90
// seconds of wall clock time, so stale connections are not reused after the computer wakes from sleep. The
// zero value is ready to use.
type TransportPool struct {
	mu         sync.Mutex
	transports map[string]*http.Transport // keyed by plane URL and root certificates
}

type transportPoolKey struct{}

// NewContext returns a context that carries this pool. Pass it as Options.PoolContext to make a client use the pool.
func (p *TransportPool) NewContext(ctx context.Context) context.Context {
	return context.WithValue(ctx, transportPoolKey{}, p)
}

// pooledTransport returns the HTTP transport for a client. `kept` reports whether the transport is shared with other
// clients.
func pooledTransport(ctx context.Context, url, roots string, create func() *http.Transport) (t *http.Transport, kept bool) {
	var k *TransportPool
	if ctx != nil {
		k, _ = ctx.Value(transportPoolKey{}).(*TransportPool)
	}
	if k == nil {
		return create(), false
	}

	k.mu.Lock()
	defer k.mu.Unlock()

	key := url + "\n" + roots
	if t := k.transports[key]; t != nil {
		return t, true
	}

	if len(k.transports) >= maxPooledPlanes { // empty the pool: most entries are stale, and the rest are recreated on demand
		for _, t := range k.transports {
			t.CloseIdleConnections()
		}
		clear(k.transports)
	}

	if k.transports == nil {
		k.transports = map[string]*http.Transport{}
	}

	k.transports[key] = create()
	return k.transports[key], true
}

// hedgeDelay is how long a request waits for a response on a shared connection before the client repeats
// the request on a new connection.
const hedgeDelay = time.Second

// sendHedged sends a request. The network may have silently dropped a shared connection while it was idle. If a GET request
// on a reused connection gets no response within hedgeDelay, sendHedged repeats it on a new connection, and returns
// whichever response arrives first.
func (c *Client) sendHedged(req *http.Request) (*http.Response, error) {
	if !c.sharesTransport || req.Method != http.MethodGet {
		return c.http.Do(req)
	}

	type result struct {
		resp *http.Response
		err  error
	}

	var reused atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(i httptrace.GotConnInfo) { reused.Store(i.Reused) }}
	results := make(chan result)

	try := func(req *http.Request) { // cannot outlive the request's context
		resp, err := c.http.Do(req)
		select {
		case results <- result{resp, err}:
		case <-req.Context().Done():
			if err == nil {
				resp.Body.Close()
			}
		}
	}

	go try(req.WithContext(httptrace.WithClientTrace(req.Context(), trace)))
	late := time.After(hedgeDelay)
	for running := 1; ; {
		select {
		case <-req.Context().Done():
			return nil, req.Context().Err()
		case <-late:
			if reused.Load() {
				c.http.CloseIdleConnections() // the other idle connections are probably dead too
				running++
				go try(req.Clone(req.Context()))
			}
		case r := <-results:
			if running--; r.err == nil || running == 0 {
				return r.resp, r.err
			}
		}
	}
}

// userALPN is the ALPN list for the TLS handshake. It lets an overloaded plane serve users first (R19).
var userALPN = []string{alpn.HTTP, alpn.User}
