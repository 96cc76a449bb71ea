// Package loopback protects an HTTP server on the loopback interface. Every account on
// the computer can connect there, and so can a web page in a browser. The package
// guarantees the following:
//
//   - Before a client has sent a valid token, it gets the same refusal for every request, and then
//     the connection ends. The client therefore cannot find out which paths exist, or whether its request was
//     valid.
//   - A request from a browser gets the same refusal, even with a valid token. So does a request
//     whose Host header is neither localhost nor a loopback address. Such a request can come from a
//     web page, whose host name can be made to resolve to this computer.
//   - The number of connections is limited, and a connection without a request is closed soon. If
//     the limit is reached, the server closes the oldest connection that has not sent a valid token
//     (see UnauthenticatedConns). Idle connections therefore cannot keep other clients out.
//
// The package does not know which tokens are valid, or what the requests do.
package loopback

import (
	"container/list"
	"context"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// HeaderTimeout is the time limit for receiving the header of a request.
	HeaderTimeout = 10 * time.Second
	// IdleTimeout is how long a connection stays open between two requests.
	IdleTimeout = 2 * time.Minute
	// MaxHeaderBytes limits the header of a request, in bytes.
	MaxHeaderBytes = 16 << 10
	// maxUnauthenticated limits the number of unauthenticated connections. Each can use up to half a megabyte of
	// memory by sending many short header lines, which net/http stores in a map.
	maxUnauthenticated = 256
)

// RefusalResponse is the response to every client without a valid token.
const RefusalResponse = "HTTP/1.1 401 Unauthorized\r\nConnection: close\r\nContent-Length: 34\r\nContent-Type: application/json\r\n\r\n" +
	`{"error":{"code":"unauthorized"}}` + "\n"

// HalfCloseConn is a connection that supports half-close.
type HalfCloseConn interface {
	net.Conn
	CloseWrite() error
}

// Conn is a client's connection to the server. Until AdmitIfLocalNonBrowser accepts one of its requests, Write replaces the
// server's response with the fixed RefusalResponse text.
type Conn struct {
	HalfCloseConn
	admitted atomic.Bool // the client has sent a valid token
	tracker  *UnauthenticatedConns

	mu          sync.Mutex
	refusalSent bool // RefusalResponse was sent
}

// Close ends the connection.
func (c *Conn) Close() error {
	defer c.tracker.untrack(c) // deferred, because c must count toward maxUnauthenticated until it is closed
	return c.HalfCloseConn.Close()
}

// UnauthenticatedConns tracks the connections that have not sent a valid token yet. Each port has its own set. The zero
// value is ready to use.
type UnauthenticatedConns struct {
	mu            sync.Mutex
	conns         list.List // the connections (*Conn), the oldest first
	elementByConn map[*Conn]*list.Element
}

// Track wraps c in a Conn and tracks it until it is admitted or closed. If too many connections are
// being tracked, Track closes the oldest.
func (u *UnauthenticatedConns) Track(c HalfCloseConn) *Conn {
	g := &Conn{HalfCloseConn: c, tracker: u}
	u.mu.Lock()
	if u.elementByConn == nil {
		u.elementByConn = map[*Conn]*list.Element{}
	}
	u.elementByConn[g] = u.conns.PushBack(g)
	full := u.conns.Len() > maxUnauthenticated
	u.mu.Unlock()

	if full {
		u.CloseOldest()
	}

	return g
}

// CloseOldest closes the oldest connection without a valid token. It returns false if there is none.
func (u *UnauthenticatedConns) CloseOldest() bool {
	u.mu.Lock()
	first := u.conns.Front()
	u.mu.Unlock()
	if first == nil {
		return false
	}
	first.Value.(*Conn).Close()
	return true
}

func (u *UnauthenticatedConns) untrack(c *Conn) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if e := u.elementByConn[c]; e != nil {
		u.conns.Remove(e)
		delete(u.elementByConn, c)
	}
}

func (c *Conn) Write(p []byte) (int, error) {
	if c.admitted.Load() {
		return c.HalfCloseConn.Write(p)
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if !c.refusalSent {
		c.refusalSent = true
		if _, err := io.WriteString(c.HalfCloseConn, RefusalResponse); err != nil {
			return 0, err
		}
		c.CloseWrite()
	}

	return len(p), nil
}

func (c *Conn) Read(p []byte) (int, error) {
	c.mu.Lock()
	over := c.refusalSent
	c.mu.Unlock()
	if over {
		return 0, io.EOF
	}
	return c.HalfCloseConn.Read(p)
}

type connContextKey struct{}

// ConfigureServer sets srv's timeouts and header limit. It also makes each request's Conn available to AdmitIfLocalNonBrowser,
// through the request context.
func ConfigureServer(srv *http.Server) {
	srv.ReadHeaderTimeout, srv.IdleTimeout, srv.MaxHeaderBytes = HeaderTimeout, IdleTimeout, MaxHeaderBytes
	srv.DisableGeneralOptionsHandler = true
	srv.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		if c, ok := c.(*Conn); ok {
			return context.WithValue(ctx, connContextKey{}, c)
		}
		return ctx
	}
}

// AdmitIfLocalNonBrowser is called by the server for each request with a valid token. It accepts the request unless the request
// comes from a browser or has a non-loopback Host header. After the first accepted request, the client gets
// the responses of the server instead of RefusalResponse. If the connection is not a Conn, such as a UNIX socket,
// it accepts every request.
func AdmitIfLocalNonBrowser(r *http.Request) bool {
	c, ok := r.Context().Value(connContextKey{}).(*Conn)
	if !ok {
		return true
	}
	if !isLocalNonBrowser(r) {
		return false
	}
	c.admitted.Store(true)
	c.tracker.untrack(c)
	return true
}

// isLocalNonBrowser reports whether r is a non-browser request whose Host header is localhost or a loopback address.
func isLocalNonBrowser(r *http.Request) bool {
	for name := range r.Header {
		if name == "Origin" || name == "Referer" || strings.HasPrefix(name, "Sec-Fetch-") {
			return false
		}
	}

	host := r.Host
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	if strings.EqualFold(host, "localhost") {
		return true
	}

	a, err := netip.ParseAddr(strings.Trim(host, "[]"))
	return err == nil && a.IsLoopback() && !a.Is4In6()
}
