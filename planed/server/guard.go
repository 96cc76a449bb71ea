package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// guard closes connections that stay in one state for too long. For example, the
// client sends no first request, a request or an answer is transferred too slowly,
// or a kept connection gets no further request. The time-outs of net/http would set
// four deadlines for every check-in. Each deadline is a runtime timer, and together they add about 5% to
// the cost of a check-in. Instead, guard works in rounds, and a connection stores the number of the
// current round whenever its state changes. Every few seconds, a round visits all connections. A limit
// is therefore exceeded by at most two rounds, even if a clock jumps.
//
// net/http reports a connection as active after it read the headers of a request.
// The time for slow headers is therefore limited by limits.idle, or by limits.first
// for the first request.
//
// guard also limits the number of connections. If there are too many, it closes those that have been in their
// state for the longest time. A new client is therefore always served. This evicts clients that hoard
// connections, and does not harm machines, which simply reconnect. The limit leaves enough file descriptors for
// the store and the admin socket.
//
// net/http needs up to 25 times as much memory for headers as the client sent, because a short
// line becomes an entry of a map. Connections are therefore weighted: each has a weight of 1, plus 1
// for every KiB of headers in its current request. If the total is too high, connections with long
// headers are closed first.
//
// The time limit of an active connection restarts after each successful write, so a long list can take
// as long as its reader needs. Clients without a login session get only short answers and cannot
// exploit this.
type guard struct {
	limits limits
	most   int    // limit on the total weight of all connections, or 0 for no limit
	shed   func() // optional; called when closing a connection may have aborted a check-in
	rounds atomic.Int64
	mu     sync.Mutex
	conns  map[*guarded]struct{}
	weight int // sum of the weights of conns
}

// limits are how long a connection can stay in each state.
type limits struct {
	first  time.Duration // from accept to the end of the first request's headers, including the handshake
	active time.Duration // from the end of a request's headers, or from the latest write, until the answer is complete
	idle   time.Duration // between an answer and the end of the next request's headers
	// interval, if not nil, returns the check-in interval. Idle connections stay open for at least twice that long.
	interval func() time.Duration
}

const guardInterval = 5 * time.Second

// keepAliveAfter is how long a connection is silent before the plane sends a TCP keep-alive. A machine with the
// default interval is never silent for that long, so it pays for none (R45). With a longer interval, the
// keep-alives stop a NAT from forgetting the connection, and they cost less than a new one.
const keepAliveAfter = 55 * time.Second

func newGuard(l limits) *guard {
	return &guard{limits: l, conns: map[*guarded]struct{}{}}
}

// guarded is a connection that the guard monitors for timeouts.
type guarded struct {
	net.Conn
	g     *guard
	state atomic.Int32 // an http.ConnState
	since atomic.Int64 // the guard's round counter at the last state change
	sent  atomic.Int64 // handshake and header bytes received since the last answer
	own   atomic.Int64 // the interval of a machine that has its own, as a time.Duration
	kib   int          // "sent" converted to KiB; protected by g.mu

	hello   []byte // see recordHello; only the reading goroutine uses these two
	greeted bool

	person atomic.Bool                // the client seems to be a person (see handshakes)
	turn   atomic.Pointer[handshakes] // the queue in which this connection holds a handshake slot, or nil
}

// longHeaders is the size, in KiB, above which a connection's headers are considered unusually long. The size
// includes the TLS handshake, which stays below this threshold even with a client certificate.
const longHeaders = 4

func (d *guarded) weight() int { return 1 + d.kib }

// listen wraps l so that the guard monitors every accepted connection.
func (g *guard) listen(l net.Listener) net.Listener { return guardListener{l, g} }

type guardListener struct {
	net.Listener
	g *guard
}

func (l guardListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}

	if tcp, ok := c.(*net.TCPConn); ok {
		tcp.SetKeepAlivePeriod(keepAliveAfter) // if this fails, the connection only costs more bytes
	}

	d := &guarded{Conn: c, g: l.g}
	d.enter(http.StateNew)

	l.g.mu.Lock()
	l.g.conns[d] = struct{}{}
	l.g.weight += d.weight()
	over := l.g.relieve(d)
	l.g.mu.Unlock()

	for _, c := range over {
		c.Close()
	}

	return d, nil
}

// relieve picks connections to close when the limit is exceeded. This requires scanning all connections, so it
// picks more than necessary to keep such scans rare. The caller holds g.mu.
func (g *guard) relieve(latest *guarded) []*guarded {
	if g.most == 0 || g.weight <= g.most {
		return nil
	}

	all := make([]*guarded, 0, len(g.conns))
	for d := range g.conns {
		if d != latest {
			all = append(all, d)
		}
	}

	slices.SortFunc(all, func(a, b *guarded) int {
		if long := a.kib > longHeaders; long != (b.kib > longHeaders) {
			if long {
				return -1
			}
			return 1
		}
		return cmp.Compare(a.since.Load(), b.since.Load())
	})

	// Spare the most recent connections that seem to come from people, up to a sixteenth of the limit (R19).
	for i, spare := len(all)-1, g.most/16; i >= 0 && spare > 0; i-- {
		if d := all[i]; d.person.Load() && d.kib <= longHeaders {
			all[i], spare = nil, spare-d.weight()
		}
	}

	all = slices.DeleteFunc(all, func(d *guarded) bool { return d == nil })
	n := 0
	for ; n < len(all) && g.weight > g.most-g.most/16; n++ {
		d := all[n]
		if g.shed != nil && d.kib <= longHeaders && !d.person.Load() && d.state.Load() != int32(http.StateIdle) {
			g.shed()
		}
		g.remove(d)
	}

	return all[:n]
}

// remove removes a connection from the guard. The caller holds g.mu.
func (g *guard) remove(d *guarded) {
	if _, ok := g.conns[d]; ok {
		delete(g.conns, d)
		g.weight -= d.weight()
	}
}

// weigh records the size of a connection's headers, in KiB, which counts towards the connection limit.
func (g *guard) weigh(d *guarded, kib int) {
	g.mu.Lock()
	var over []*guarded
	if _, ok := g.conns[d]; ok {
		g.weight += kib - d.kib
		d.kib = kib
		over = g.relieve(nil)
	}
	g.mu.Unlock()
	for _, c := range over {
		c.Close()
	}
}

// Read implements net.Conn. It also counts the bytes received for the TLS handshake and request headers.
func (d *guarded) Read(b []byte) (int, error) {
	n, err := d.Conn.Read(b)
	if n > 0 && d.state.Load() != int32(http.StateActive) {
		d.recordHello(b[:n])
		if sent := d.sent.Add(int64(n)); sent>>10 > (sent-int64(n))>>10 {
			d.g.weigh(d, int(sent>>10))
		}
	}
	return n, err
}

// maxConns returns the connection limit. It allows for "keep" idle connections (--keep-connections) plus headroom
// for active requests, and is capped so that spareFiles file descriptors stay free.
func maxConns(keep int64) int {
	most := 2*keep + 4096
	var files syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files) == nil {
		most = min(most, int64(min(files.Cur, 1<<40))-spareFiles)
	}
	return int(max(most, 16))
}

// spareFiles are the file descriptors reserved for the store, backups, the audit
// sink and the admin socket.
const spareFiles = 64

// Close can be called several times.
func (d *guarded) Close() error {
	d.endTurn()
	d.g.mu.Lock()
	d.g.remove(d)
	d.g.mu.Unlock()
	return d.Conn.Close()
}

// Write restarts an active connection's time limit after each successful write.
func (d *guarded) Write(b []byte) (int, error) {
	d.endTurn()
	n, err := d.Conn.Write(b)
	if err == nil && d.state.Load() == int32(http.StateActive) {
		d.since.Store(d.g.rounds.Load())
	}
	return n, err
}

func (d *guarded) enter(st http.ConnState) {
	d.state.Store(int32(st))
	d.since.Store(d.g.rounds.Load())
	if st == http.StateIdle && d.sent.Swap(0) >= 1<<10 {
		d.g.weigh(d, 0)
	}
}

// changed is the http.Server.ConnState callback.
func (g *guard) changed(c net.Conn, st http.ConnState) {
	if t, ok := c.(*tls.Conn); ok {
		c = t.NetConn()
	}
	if d, ok := c.(*guarded); ok {
		d.enter(st)
	}
}

// connectionKey is the context key of a request's connection.
type connectionKey struct{}

// withConnection is the http.Server.ConnContext callback.
func withConnection(ctx context.Context, c net.Conn) context.Context {
	if t, ok := c.(*tls.Conn); ok {
		c = t.NetConn()
	}
	return context.WithValue(ctx, connectionKey{}, c)
}

// nextCheckIn keeps the connection of a request open for a machine with its own interval. With a new connection for
// each check-in, a longer interval could cost the machine more bytes than the default.
func nextCheckIn(ctx context.Context, interval time.Duration) {
	if d, ok := ctx.Value(connectionKey{}).(*guarded); ok {
		d.own.Store(int64(interval))
	}
}

// run checks for timed-out connections at intervals of guardInterval, until ctx is done.
func (g *guard) run(ctx context.Context) {
	t := time.NewTicker(guardInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
			g.round()
		}
	}
}

// round closes the connections that have been in their current state for too long.
func (g *guard) round() {
	n := g.rounds.Add(1)
	var over []*guarded

	g.mu.Lock()
	for d := range g.conns {
		// Subtract one round, because the connection may have changed state at the very end of round d.since.
		if time.Duration(n-d.since.Load()-1)*guardInterval >= g.limits.of(http.ConnState(d.state.Load()), time.Duration(d.own.Load())) {
			over = append(over, d)
		}
	}
	g.mu.Unlock()

	for _, d := range over {
		d.Close()
	}
}

// of returns the limit for a state. own is the interval of the connection's machine, if it has its own.
func (l limits) of(st http.ConnState, own time.Duration) time.Duration {
	switch st {
	case http.StateNew:
		return l.first
	case http.StateIdle:
		if l.interval != nil {
			return max(l.idle, 2*max(l.interval(), own)+30*time.Second)
		}
		return l.idle
	default:
		return l.active
	}
}
