package depot

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"net/http/httptrace"
	"slices"
	"sync"
	"sync/atomic"
)

// lane is a connection, and the best pace that it has shown. It has its own transport, because a request cannot choose from a pool.
type lane struct {
	transport *http.Transport
	best      pace
}

// transportKey is the context key for a transport that replaces the client's.
type transportKey struct{}

// WidthLimit remembers how many connections a transfer had when a further one failed to open, so that its retries do not ask
// for more. The zero value is no limit. It is safe for concurrent use.
type WidthLimit struct{ lanes atomic.Int32 }

func (w *WidthLimit) get() int { return cmp.Or(int(w.lanes.Load()), MaxWidth) }

func (w *WidthLimit) narrowTo(lanes int) { w.lanes.Store(int32(min(w.get(), max(lanes, 1)))) }

func (w *WidthLimit) reset() { w.lanes.Store(0) }

// lanePool holds the lanes of one Lookahead, whose goroutine alone uses it.
//
// A further lane joins only once it has opened, so no object waits for a gateway that holds a connection back, and a handshake
// can take its time. The main lane is the client's own transport, which connects when a request needs it.
type lanePool struct {
	client *Client
	limit  *WidthLimit
	// startsTogether makes the first lanes all new ones (see Client.dropHeadStart).
	startsTogether bool

	idle    []*lane // the fastest last
	busy    int
	opening map[*lane]context.CancelFunc
	opened  chan openResult // the owner passes each to recordOpened
}

type openResult struct {
	lane *lane
	err  error
}

func newLanePool(client *Client, limit *WidthLimit) *lanePool {
	return &lanePool{client: client, limit: limit, opening: map[*lane]context.CancelFunc{}, opened: make(chan openResult)}
}

func (p *lanePool) size() int { return len(p.idle) + p.busy + len(p.opening) }

func (p *lanePool) isMain(l *lane) bool { return l.transport == p.client.transport }

// growTo adds lanes until there are this many, or as many as the limit allows.
func (p *lanePool) growTo(ctx context.Context, size int) {
	if size > 0 && p.size() == 0 && !p.startsTogether {
		p.idle = append(p.idle, &lane{transport: p.client.transport})
	}
	p.startsTogether = false

	for p.size() < min(size, p.limit.get()) {
		if spare := p.client.link.spares.take(); spare != nil {
			p.idle = slices.Insert(p.idle, 0, &lane{transport: spare})
		} else {
			p.startOpening(ctx)
		}
	}
}

func (p *lanePool) startOpening(ctx context.Context) {
	l := &lane{transport: p.client.transport.Clone()}
	l.transport.MaxConnsPerHost = 1 // the first request waits for the new connection to reach the pool, instead of dialing
	ctx, cancel := context.WithCancel(ctx)
	p.opening[l] = cancel

	go func() { // close waits for it
		defer cancel()
		p.opened <- openResult{l, connect(ctx, l.transport, p.client.url)}
	}()
}

// connect gives a new transport its connection, and sends nothing. net/http dials only for a request, but keeps the connection
// of one that was cancelled during the dial.
func connect(ctx context.Context, transport *http.Transport, url string) error {
	errConnected := errors.New("connected")
	ctx, cancel := context.WithTimeout(ctx, connectTimeout+defaultIdleTimeout)
	defer cancel()
	ctx, withdraw := context.WithCancelCause(ctx)
	defer withdraw(nil)
	withdrawn := make(chan struct{})
	defer close(withdrawn)

	onHandshake := func(_ tls.ConnectionState, err error) {
		if err == nil {
			withdraw(errConnected)
			<-withdrawn
		}
	}
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{TLSHandshakeDone: onHandshake})
	request, err := http.NewRequestWithContext(traced, http.MethodHead, url, nil)
	if err != nil {
		return err
	}

	_, err = transport.RoundTrip(request)
	if context.Cause(ctx) == errConnected {
		return nil
	}
	return err
}

func (p *lanePool) recordOpened(ctx context.Context, result openResult) {
	delete(p.opening, result.lane)
	if result.err == nil {
		p.idle = slices.Insert(p.idle, 0, result.lane)
		return
	}

	result.lane.transport.CloseIdleConnections() // which also ends the dial
	if ctx.Err() == nil {
		p.limit.narrowTo(p.size())
	}
}

// take returns the fastest idle lane, or nil. The caller must release or discard it.
func (p *lanePool) take() *lane {
	if len(p.idle) == 0 {
		return nil
	}

	taken := p.idle[len(p.idle)-1]
	p.idle = p.idle[:len(p.idle)-1]
	p.busy++
	return taken
}

func (p *lanePool) release(l *lane) {
	p.busy--
	p.idle = append(p.idle, l)
	slices.SortStableFunc(p.idle, func(x, y *lane) int { return cmp.Compare(x.best.rate(), y.best.rate()) })
}

// discard gives up a lane that has no connection. It ends the dial that net/http continues after a cancelled request.
func (p *lanePool) discard(l *lane, isDialing bool) {
	p.busy--
	// Closing a shared transport would cost another transfer its working connection. A late one merely joins the pool.
	endsOwnDial := isDialing && !p.client.sharesTransport
	if endsOwnDial || !p.isMain(l) {
		l.transport.CloseIdleConnections()
	}
}

// yieldToClient closes all lanes unless the main one is among them, because the client's own requests would otherwise wait
// behind them at a gateway. No lane may be busy.
func (p *lanePool) yieldToClient() {
	if slices.ContainsFunc(p.idle, p.isMain) {
		return
	}

	p.stopOpening()
	for _, l := range p.idle {
		l.transport.CloseIdleConnections()
	}
	p.idle = nil
}

func (p *lanePool) stopOpening() {
	for _, cancel := range p.opening {
		cancel()
	}
	for range len(p.opening) {
		result := <-p.opened
		result.lane.transport.CloseIdleConnections()
	}
	clear(p.opening)
}

// close leaves the open lanes to the client's next transfer. No lane may be busy.
func (p *lanePool) close() {
	p.stopOpening()
	p.yieldToClient()
	for _, l := range p.idle {
		if !p.isMain(l) {
			p.client.link.spares.put(l.transport)
		}
	}
}

// spareTransports keeps the further connections of finished transfers, so that a fetch from many machines opens them only once.
type spareTransports struct {
	mu   sync.Mutex
	idle []*http.Transport
}

// take returns nil if there is none.
func (s *spareTransports) take() *http.Transport {
	s.mu.Lock()
	defer s.mu.Unlock()

	if len(s.idle) == 0 {
		return nil
	}
	taken := s.idle[0]
	s.idle = s.idle[1:]
	return taken
}

func (s *spareTransports) put(t *http.Transport) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.idle = append(s.idle, t)
}

func (s *spareTransports) closeConnections() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.idle {
		t.CloseIdleConnections()
	}
	s.idle = nil
}
