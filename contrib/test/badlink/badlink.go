// Package badlink is a TCP relay for tests that is slow, resets connections or hangs, and counts the bytes that it passes.
// It must not know what the connections carry.
package badlink

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// Faults describes a link. The zero value is a good link.
type Faults struct {
	// BitsPerSecond is the rate of each direction. All connections share it.
	BitsPerSecond int64
	// ResetAfter and HangAfter are the bytes after which a connection is reset, or passes nothing more.
	ResetAfter, HangAfter int64
	// OutageAfter is the number of bytes of all connections, since Set, from which every connection is reset.
	OutageAfter int64
}

// Link is a running relay. It is safe for concurrent use.
type Link struct {
	Addr string // HOST:PORT

	mu          sync.Mutex
	faults      Faults
	up, down    direction
	first, last time.Time // when bytes have passed
}

type direction struct {
	bytes int64
	free  time.Time // when all bytes so far have passed
}

// Start relays the connections to a free port of the host to a target, until the test ends.
func Start(t testing.TB, host, target string) *Link {
	listener, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
	if err != nil {
		t.Fatal(err)
	}
	l := &Link{Addr: listener.Addr().String()}
	acceptAll(t, listener, func(client net.Conn) { l.relay(t.Context(), client.(*net.TCPConn), target) })
	return l
}

// acceptAll serves each connection in a goroutine, until the test ends.
func acceptAll(t testing.TB, listener net.Listener, serve func(net.Conn)) {
	var running sync.WaitGroup
	running.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			running.Go(func() { serve(client) })
		}
	})
	t.Cleanup(func() {
		listener.Close()
		running.Wait()
	})
}

// Set changes the link, and sets its counts to 0.
func (l *Link) Set(f Faults) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.faults = f
	l.up = direction{}
	l.down = direction{}
	l.first = time.Time{}
	l.last = time.Time{}
}

// Busy returns the time from the first byte since Set to the latest.
func (l *Link) Busy() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.last.Sub(l.first)
}

// Bytes returns what has passed since Set, to the target and from it.
func (l *Link) Bytes() (up, down int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.up.bytes, l.down.bytes
}

func (l *Link) relay(ctx context.Context, client *net.TCPConn, target string) {
	defer client.Close()
	server, err := new(net.Dialer).DialContext(ctx, "tcp", target)
	if err != nil {
		return
	}
	defer server.Close()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	context.AfterFunc(ctx, func() {
		client.Close()
		server.Close()
	})

	var passed atomic.Int64
	var pumps sync.WaitGroup
	pumps.Go(func() { l.pump(ctx, server, client, &l.up, &passed); cancel() })
	pumps.Go(func() { l.pump(ctx, client, server, &l.down, &passed); cancel() })
	pumps.Wait()
}

// pump copies one direction of a connection until that must end.
func (l *Link) pump(ctx context.Context, to io.Writer, from io.Reader, d *direction, passed *atomic.Int64) {
	buffer := make([]byte, 1400)
	for {
		n, err := from.Read(buffer)
		if err != nil {
			return
		}

		due, reset, hang := l.admit(d, int64(n), passed)
		if hang {
			<-ctx.Done()
		}
		if reset || hang {
			return
		}

		time.Sleep(time.Until(due))
		if _, err := to.Write(buffer[:n]); err != nil {
			return
		}
	}
}

// admit counts bytes of a connection, and returns when they have passed, unless a fault is due.
func (l *Link) admit(d *direction, n int64, passed *atomic.Int64) (due time.Time, reset, hang bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	f := l.faults
	reached := func(count, limit int64) bool { return limit > 0 && count >= limit }
	reset = reached(passed.Load(), f.ResetAfter) || reached(l.up.bytes+l.down.bytes, f.OutageAfter)

	hang = reached(passed.Load(), f.HangAfter)
	if reset || hang {
		return due, reset, hang
	}

	passed.Add(n)
	d.bytes += n
	l.last = time.Now()
	if l.first.IsZero() {
		l.first = l.last
	}

	if f.BitsPerSecond > 0 {
		if earliest := time.Now().Add(-50 * time.Millisecond); d.free.Before(earliest) { // makes up for late timers
			d.free = earliest
		}
		d.free = d.free.Add(time.Duration(8*n) * time.Second / time.Duration(f.BitsPerSecond))
	}

	return d.free, false, false
}
