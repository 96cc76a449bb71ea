//go:build integration

package year

import (
	"bytes"
	"context"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// network connects the hosts of the story. A real socket would keep the simulated clock from advancing.
type network struct {
	mu        sync.Mutex
	listeners map[string]*listener
}

type listener struct {
	arrivals chan net.Conn
	closed   chan struct{}
	closing  sync.Once
}

// anywhere is the address of every host (RFC 5737).
var anywhere = &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 1}

func (n *network) listen(address string) net.Listener {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.listeners[address] = &listener{arrivals: make(chan net.Conn), closed: make(chan struct{})}
	return n.listeners[address]
}

func (l *listener) Addr() net.Addr { return anywhere }

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.arrivals:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.closing.Do(func() { close(l.closed) })
	return nil
}

// uplink has the connections of one process.
type uplink struct {
	network *network
	// limit, unless it is 0, is the last write that arrives. The process gets no answer to it, and `stalled` is closed.
	limit   int
	stalled chan struct{}
	// duringUpload, unless it is nil, runs once when the process has sent half of largeUpload.
	duringUpload func()
	sentBytes    atomic.Int64
	outage       *outage // or nil

	mu     sync.Mutex
	writes int
	conns  []*conn
	isCut  bool
}

func (u *uplink) dial(_ context.Context, _, address string) (net.Conn, error) {
	refused := &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	u.network.mu.Lock()
	l := u.network.listeners[address]
	u.network.mu.Unlock()

	up, down := newStream(), newStream()
	client := &conn{in: down, out: up, uplink: u, address: address}
	if l == nil || u.outage.affects(address) || !u.add(client) {
		return nil, refused
	}

	select {
	case l.arrivals <- &conn{in: up, out: down, uplink: u, atServer: true}:
		return client, nil
	case <-l.closed:
		return nil, refused
	}
}

func (u *uplink) add(c *conn) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.conns = append(u.conns, c)
	return !u.isCut
}

// carries counts a write, and reports whether it arrives.
func (u *uplink) carries(fromServer bool) bool {
	u.mu.Lock()
	defer u.mu.Unlock()

	if u.limit > 0 && u.writes == u.limit {
		return false
	}

	if !fromServer {
		u.writes++
		if u.writes == u.limit {
			close(u.stalled)
		}
	}

	return true
}

// largeUpload is more bytes than a command sends without files.
const largeUpload = 1 << 20

func (u *uplink) countSent(n int64) {
	sent := u.sentBytes.Add(n)
	if u.duringUpload != nil && sent-n < largeUpload/2 && sent >= largeUpload/2 {
		u.duringUpload()
	}
}

// cut closes all connections, as the end of a process does.
func (u *uplink) cut() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.isCut = true
	for _, c := range u.conns {
		c.Close()
	}
}

// stream is one direction of a connection. Unlike net.Pipe it has a buffer, because both sides of TLS write at once.
type stream struct {
	changed  *sync.Cond
	data     bytes.Buffer
	closed   bool
	deadline time.Time
}

func newStream() *stream { return &stream{changed: sync.NewCond(new(sync.Mutex))} }

func (s *stream) update(change func()) {
	s.changed.L.Lock()
	defer s.changed.L.Unlock()
	change()
	s.changed.Broadcast()
}

// wait returns after a change, or at the deadline.
func (s *stream) wait() {
	if !s.deadline.IsZero() {
		alarm := time.AfterFunc(time.Until(s.deadline), func() { s.update(func() {}) })
		defer alarm.Stop()
	}
	s.changed.Wait()
}

type conn struct {
	in, out  *stream
	uplink   *uplink
	atServer bool
	address  string // of the server; only at the client
}

func (c *conn) Read(p []byte) (int, error) {
	s := c.in
	s.changed.L.Lock()
	defer s.changed.L.Unlock()

	for {
		switch {
		case !s.deadline.IsZero() && time.Until(s.deadline) <= 0:
			return 0, os.ErrDeadlineExceeded
		case s.data.Len() > 0:
			return s.data.Read(p)
		case s.closed:
			return 0, io.EOF
		}
		s.wait()
	}
}

func (c *conn) Write(p []byte) (n int, err error) {
	if !c.atServer {
		c.uplink.countSent(int64(len(p)))
	}
	if c.uplink.outage.countWrite(c.address) {
		c.Close()
	}
	if !c.uplink.carries(c.atServer) {
		return len(p), nil
	}

	c.out.update(func() {
		if c.out.closed {
			err = &net.OpError{Op: "write", Net: "tcp", Err: syscall.EPIPE}
		} else {
			n, err = c.out.data.Write(p)
		}
	})

	return n, err
}

func (c *conn) Close() error {
	c.in.update(func() { c.in.closed = true })
	c.out.update(func() { c.out.closed = true })
	return nil
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.in.update(func() { c.in.deadline = t })
	return nil
}

func (c *conn) SetDeadline(t time.Time) error    { return c.SetReadDeadline(t) }
func (c *conn) SetWriteDeadline(time.Time) error { return nil } // a write never waits
func (c *conn) LocalAddr() net.Addr              { return anywhere }
func (c *conn) RemoteAddr() net.Addr             { return anywhere }
