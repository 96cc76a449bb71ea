package proxy

import (
	"context"
	"errors"
	"net"
	"os"
	"time"
)

// firstByteTimeout limits the wait for the first byte from a proxy. net/http alone would wait a minute.
const firstByteTimeout = 20 * time.Second

var errFirstByteTimeout = errors.New("the proxy accepted the connection, but did not respond within " + firstByteTimeout.String())

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// withFirstByteTimeout wraps dial() so that connections to the proxy fail if it sends nothing within firstByteTimeout.
func withFirstByteTimeout(dial dialFunc, address string) dialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil || addr != address {
			return conn, err
		}
		return &firstByteTimeoutConn{Conn: conn}, nil
	}
}

// firstByteTimeoutConn is a connection whose first Read has a deadline.
type firstByteTimeoutConn struct {
	net.Conn
	hasRead bool
}

// NetConn returns the underlying connection, as tls.Conn does.
func (c *firstByteTimeoutConn) NetConn() net.Conn { return c.Conn }

func (c *firstByteTimeoutConn) Read(p []byte) (int, error) {
	if c.hasRead {
		return c.Conn.Read(p)
	}
	c.hasRead = true
	c.SetReadDeadline(time.Now().Add(firstByteTimeout))
	defer c.SetReadDeadline(time.Time{})
	n, err := c.Conn.Read(p)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = errFirstByteTimeout
	}
	return n, err
}
