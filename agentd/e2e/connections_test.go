//go:build integration

package e2e

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"sync"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// cuttingDialer connects to the agent. It closes the i-th connection after cuts[i] bytes have been read from it.
// Connections after the first len(cuts) stay open.
type cuttingDialer struct {
	*machine
	mu   sync.Mutex
	cuts []int64
}

func (c *cuttingDialer) Dial(ctx context.Context) (net.Conn, error) {
	conn, err := c.machine.Dial(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil || len(c.cuts) == 0 {
		return conn, err
	}
	n := c.cuts[0]
	c.cuts = c.cuts[1:]
	return &cutConn{Conn: conn, left: n}, nil
}

func (c *cuttingDialer) Token(ctx context.Context, renew bool) (secret.Text, error) {
	return c.machine.Token(ctx, renew)
}

type cutConn struct {
	net.Conn
	left int64
}

func (c *cutConn) Read(p []byte) (int, error) {
	if c.left <= 0 {
		c.Conn.Close()
		return 0, io.ErrUnexpectedEOF
	}
	n, err := c.Conn.Read(p[:min(int64(len(p)), c.left)])
	c.left -= int64(n)
	return n, err
}

// breakingDialer connects to the agent. It breaks the first len(after) connections, each after the
// number of bytes in `after`, counted in both directions together. Later connections do not break.
type breakingDialer struct {
	cliTarget
	mu    sync.Mutex
	after []int  // number of bytes for each connection
	then  func() // called when a connection breaks; can be nil
}

func (b *breakingDialer) Dial(ctx context.Context) (net.Conn, error) {
	conn, err := b.cliTarget.Dial(ctx)
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil || len(b.after) == 0 {
		return conn, err
	}
	c := &brokenConn{Conn: conn, left: b.after[0], dialer: b}
	b.after = b.after[1:]
	return c, nil
}

type brokenConn struct {
	net.Conn
	mu     sync.Mutex
	left   int
	dialer *breakingDialer
}

func (c *brokenConn) spend(n int) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.left > 0 {
		if c.left -= n; c.left <= 0 {
			c.Conn.Close()
			if c.dialer.then != nil {
				c.dialer.then()
			}
		}
	}

	if c.left <= 0 {
		return errors.New("connection broken by the test")
	}

	return nil
}

func (c *brokenConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if broken := c.spend(n); broken != nil {
		return 0, broken
	}
	return n, err
}

func (c *brokenConn) Write(p []byte) (int, error) {
	// A copy measures the round-trip time with this request, and opens more connections if the computer is busy.
	// They would use up all breaks before any block is stored. Refuse the request, and break the next connection.
	if bytes.HasPrefix(p, []byte("GET "+wire.PathIdentity)) {
		c.dialer.mu.Lock()
		defer c.dialer.mu.Unlock()
		c.dialer.after = slices.Insert(c.dialer.after, 0, c.left)
		return 0, errors.New("request refused by the test")
	}
	if err := c.spend(len(p)); err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

// pausingDialer connects to the agent. When all connections together have transferred a given
// number of bytes, it pauses the connection that reached this number, until the test lets it
// continue.
type pausingDialer struct {
	cliTarget
	paused chan struct{} // closed when a connection is paused
	resume chan struct{}

	mu   sync.Mutex
	left int
}

func (h *pausingDialer) Dial(ctx context.Context) (net.Conn, error) {
	conn, err := h.cliTarget.Dial(ctx)
	return &pausingConn{conn, h}, err
}

type pausingConn struct {
	net.Conn
	dialer *pausingDialer
}

// pass counts a read or write of n bytes, and pauses it if the total reaches the limit. It ignores transfers under 1
// KiB, so that only file content is delayed and not the short messages about the copy.
func (h *pausingDialer) pass(n int) {
	if n < 1<<10 {
		return
	}
	h.mu.Lock()
	stop := h.left > 0 && h.left <= n
	h.left -= n
	h.mu.Unlock()
	if stop {
		close(h.paused)
		<-h.resume
	}
}

func (c *pausingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.dialer.pass(n)
	return n, err
}

func (c *pausingConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.dialer.pass(n)
	return n, err
}
