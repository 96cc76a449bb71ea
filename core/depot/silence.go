package depot

import (
	"context"
	"net"
	"net/http/httptrace"
	"net/textproto"
	"sync/atomic"
	"time"
)

// silentFor is how long a request goes on while its connection carries nothing. No request has a deadline for its size.
const silentFor = 30 * time.Second

// watchedConn records when it has last carried a byte. It is below TLS, because a slow connection needs long for a record.
type watchedConn struct {
	net.Conn
	opened time.Time
	active atomic.Int64 // the time.Duration since opened
}

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

func dialWatched(dial dialFunc) dialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &watchedConn{Conn: conn, opened: time.Now()}, nil
	}
}

func (c *watchedConn) Read(p []byte) (int, error)  { return c.note(c.Conn.Read(p)) }
func (c *watchedConn) Write(p []byte) (int, error) { return c.note(c.Conn.Write(p)) }

func (c *watchedConn) note(n int, err error) (int, error) {
	if n > 0 {
		c.active.Store(int64(time.Since(c.opened)))
	}
	return n, err
}

func (c *watchedConn) silence() time.Duration {
	return time.Since(c.opened) - time.Duration(c.active.Load())
}

// watchedBelow returns the watchedConn below all layers of TLS, or nil.
func watchedBelow(conn net.Conn) *watchedConn {
	for {
		layer, isLayer := conn.(interface{ NetConn() net.Conn })
		if !isLayer {
			watched, _ := conn.(*watchedConn)
			return watched
		}
		conn = layer.NetConn()
	}
}

// untilSilent returns the context for one request. It ends when the request's connection has carried nothing for the
// limit, or when the request has no connection by then.
func untilSilent(ctx context.Context, limit time.Duration) (_ context.Context, release func()) {
	var conn atomic.Pointer[watchedConn]
	ctx, cancel := context.WithCancel(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(info httptrace.GotConnInfo) { conn.Store(watchedBelow(info.Conn)) },
		// Without this function, net/http limits the number of the depot's signs of progress.
		Got1xxResponse: func(int, textproto.MIMEHeader) error { return nil },
	}))

	done := make(chan struct{})
	go func() {
		defer close(done)
		defer cancel()

		for left := limit; left > 0; {
			select {
			case <-ctx.Done():
				return
			case <-time.After(left):
			}
			left = 0
			if c := conn.Load(); c != nil {
				left = limit - c.silence()
			}
		}
	}()

	return ctx, func() {
		cancel()
		<-done
	}
}
