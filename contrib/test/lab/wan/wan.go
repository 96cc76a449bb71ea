// Package wan is a TCP proxy that behaves like a bad network. It can delay data, limit the
// bandwidth, stall, reset connections after a number of bytes, and lose exactly one answer.
// It replaces netem, which not every kernel has, and needs no privileges.
//
// It recognizes TLS streams, so that the lost answer is one of the application and not a
// part of the handshake.
package wan

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"
)

// Profile describes a network connection. The zero value has no delay and no limit.
type Profile struct {
	// Delay is added in each direction, so a round trip takes twice as long.
	Delay time.Duration
	// UpBytes and DownBytes limit the bytes per second of each connection, to the server
	// and back. 0 means no limit.
	UpBytes, DownBytes int
	// Shared makes all connections share those limits. They take turns, as behind a router with fair queueing.
	Shared bool
	// Queue makes all connections share those limits and one queue, as behind most routers. A sender pauses while the queue is
	// longer than this. It replaces Shared.
	Queue time.Duration
	// DialTimeout limits the time to connect to the target. The default is 10 s.
	DialTimeout time.Duration
	// QuietPeriod is how long the server must send nothing before a swallowed answer counts as
	// complete. Then the client's connection is reset. The default is 300 ms.
	QuietPeriod time.Duration
}

// Direction says which way data goes through the proxy.
type Direction int

const (
	Up   Direction = iota // from client to server
	Down                  // from server to client
)

// Proxy forwards connections to one target. It is safe for concurrent use.
type Proxy struct {
	listener net.Listener
	target   string
	ctx      context.Context
	cancel   context.CancelFunc
	wg       sync.WaitGroup

	mu        sync.Mutex
	profile   Profile
	flow      chan struct{} // a closed channel lets data flow; an open channel stalls it
	conns     map[*pair]bool
	limits    [2]limit // for new connections, by direction
	swallow   *Swallow
	refuse    bool
	accepted  int
	forwarded [2]int64
	free      [2]time.Time // when a shared link has sent all chunks so far
}

// Listen starts a proxy on addr that forwards to the TCP address target. "127.0.0.1:0"
// selects a free port. The proxy ends when ctx ends or Close is called.
func Listen(ctx context.Context, addr, target string, p Profile) (*Proxy, error) {
	var lc net.ListenConfig
	listener, err := lc.Listen(ctx, "tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("cannot listen: %w", err)
	}

	ctx, cancel := context.WithCancel(ctx)
	x := &Proxy{
		listener: listener, target: target, ctx: ctx, cancel: cancel,
		profile: p, flow: make(chan struct{}), conns: map[*pair]bool{},
	}

	close(x.flow)
	x.wg.Add(2)
	go func() {
		defer x.wg.Done()
		<-ctx.Done()
		listener.Close()
		x.Reset()
	}()

	go func() {
		defer x.wg.Done()
		x.accept()
	}()

	return x, nil
}

// Addr returns the address that the proxy listens on.
func (x *Proxy) Addr() string { return x.listener.Addr().String() }

// Close resets all connections and waits until all goroutines have ended.
func (x *Proxy) Close() error {
	x.cancel()
	x.wg.Wait()
	return nil
}

// SetProfile changes the profile, also for open connections.
func (x *Proxy) SetProfile(p Profile) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.profile = p
}

// Stall holds back all data in both directions until Flow is called. New connections stall too.
func (x *Proxy) Stall() {
	x.mu.Lock()
	defer x.mu.Unlock()
	select {
	case <-x.flow:
		x.flow = make(chan struct{})
	default:
	}
}

// Flow ends Stall and delivers the data that was held back.
func (x *Proxy) Flow() {
	x.mu.Lock()
	defer x.mu.Unlock()
	select {
	case <-x.flow:
	default:
		close(x.flow)
	}
}

// ResetAfter resets every new connection after exactly n bytes in the given direction. 0
// means never.
func (x *Proxy) ResetAfter(d Direction, n int64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.limits[d] = limit{bytes: n}
}

// ForgetAfter is like ResetAfter, but the connection stays open and silent, as after Forget. The
// receiver can therefore process all n bytes.
func (x *Proxy) ForgetAfter(d Direction, n int64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.limits[d] = limit{bytes: n, silent: true}
}

// Refuse sets whether the proxy resets every new connection before it forwards a byte.
func (x *Proxy) Refuse(on bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.refuse = on
}

// Reset resets all open connections.
func (x *Proxy) Reset() {
	x.mu.Lock()
	var all []*pair
	for c := range x.conns {
		all = append(all, c)
	}
	x.mu.Unlock()
	for _, c := range all {
		c.reset()
	}
}

// Forget behaves like a NAT router that has lost its table: the open connections silently
// stop carrying data, but new connections work.
func (x *Proxy) Forget() {
	x.mu.Lock()
	defer x.mu.Unlock()
	for c := range x.conns {
		c.forget.Do(func() { close(c.forgotten) })
	}
}

// Open returns the number of open connections.
func (x *Proxy) Open() int {
	x.mu.Lock()
	defer x.mu.Unlock()
	return len(x.conns)
}

// Forwarded returns how many bytes were delivered in a direction, over all connections.
func (x *Proxy) Forwarded(d Direction) int64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.forwarded[d]
}

// SwallowAnswer loses the answer to the next request on any connection. The server gets the
// request, but everything that it sends on that connection afterwards is dropped. When the
// server has sent nothing for a while, the client's connection is reset. On a TLS
// connection, the request is the first application data after this call. Other connections
// are not affected.
func (x *Proxy) SwallowAnswer() *Swallow {
	s := &Swallow{done: make(chan struct{})}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.swallow = s
	return s
}

// Swallow describes the answer that SwallowAnswer drops.
type Swallow struct {
	done  chan struct{}
	mu    sync.Mutex
	bytes int64
}

// Done returns a channel that is closed when the answer was dropped and the client's
// connection was reset.
func (s *Swallow) Done() <-chan struct{} { return s.done }

// Bytes returns how many bytes of the answer were dropped so far.
func (s *Swallow) Bytes() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.bytes
}

func (s *Swallow) add(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.bytes += int64(n)
}

func (x *Proxy) accept() {
	for {
		client, err := x.listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			select {
			case <-x.ctx.Done():
				return
			case <-time.After(10 * time.Millisecond):
				continue
			}
		}

		x.wg.Go(func() {
			x.serve(client.(*net.TCPConn))
		})
	}
}

// serve forwards one connection until both directions have ended.
func (x *Proxy) serve(client *net.TCPConn) {
	x.mu.Lock()
	p, refuse := x.profile, x.refuse
	c := &pair{proxy: x, client: client, limits: x.limits, done: make(chan struct{}), forgotten: make(chan struct{})}
	x.mu.Unlock()

	if refuse {
		c.reset()
		return
	}

	if p.DialTimeout == 0 {
		p.DialTimeout = 10 * time.Second
	}

	dialer := net.Dialer{Timeout: p.DialTimeout}
	server, err := dialer.DialContext(x.ctx, "tcp", x.target)
	if err != nil {
		c.reset()
		return
	}

	c.server = server.(*net.TCPConn)
	x.mu.Lock()
	x.conns[c] = true
	x.accepted++
	x.mu.Unlock()
	defer func() {
		x.mu.Lock()
		delete(x.conns, c)
		x.mu.Unlock()
		c.close()
	}()

	if x.ctx.Err() != nil {
		return
	}

	var wg sync.WaitGroup
	for _, d := range []Direction{Up, Down} {
		queue := make(chan chunk, 1024)
		wg.Add(2)
		go func() {
			defer wg.Done()
			c.read(d, queue)
		}()
		go func() {
			defer wg.Done()
			c.write(d, queue)
		}()
	}

	wg.Wait()
}

func isEOF(err error) bool { return errors.Is(err, io.EOF) }

// Accepted returns how many connections the proxy has forwarded so far.
func (x *Proxy) Accepted() int {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.accepted
}
