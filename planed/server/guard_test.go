package server

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// pipes is a listener in memory.
type pipes chan net.Conn

func (p pipes) Accept() (net.Conn, error) {
	c, ok := <-p
	if !ok {
		return nil, net.ErrClosed
	}
	return c, nil
}

func (p pipes) Close() error   { close(p); return nil }
func (p pipes) Addr() net.Addr { return &net.UnixAddr{} }

// guardedServer serves h with a guard. dial opens a connection to it.
func guardedServer(t *testing.T, l connTimeouts, h http.Handler) (g *connGuard, dial func() net.Conn) {
	g = newGuard(l)
	accept := make(pipes)
	srv := &http.Server{Handler: h, ConnState: g.onStateChange, ConnContext: withConnection}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{}, 2)
	go func() { srv.Serve(g.wrapListener(accept)); done <- struct{}{} }()

	go func() { g.run(ctx); done <- struct{}{} }()
	t.Cleanup(func() {
		cancel()
		srv.Close()
		<-done
		<-done
		time.Sleep(time.Second) // in the bubble's time: net/http keeps a goroutine for 500 ms after it closes a connection with unread input
	})

	return g, func() net.Conn {
		client, server := net.Pipe()
		accept <- server
		t.Cleanup(func() { client.Close() })
		return client
	}
}

// endsAfter reads until the other side closes and returns how long that took.
func endsAfter(t *testing.T, c net.Conn) time.Duration {
	t.Helper()
	began := time.Now()
	if _, err := io.Copy(io.Discard, c); err != nil {
		t.Fatal(err)
	}
	return time.Since(began)
}

func eventually(t *testing.T, what string, got, limit time.Duration) {
	t.Helper()
	if got < limit || got > limit+2*guardInterval {
		t.Errorf("%s ended after %s, its limit is %s", what, got, limit)
	}
}

var testLimits = connTimeouts{firstRequest: 20 * time.Second, active: 80 * time.Second, idle: 3 * time.Minute}

func ok(w http.ResponseWriter, r *http.Request) { io.Copy(w, r.Body) }

func TestSilentConnectionIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, dial := guardedServer(t, testLimits, http.HandlerFunc(ok))
		eventually(t, "a connection that says nothing", endsAfter(t, dial()), testLimits.firstRequest)

		c := dial()
		io.WriteString(c, "GET / HTTP/1.1\r\nHost: x\r\nX-Slow: ")
		eventually(t, "a request whose headers do not end", endsAfter(t, c), testLimits.firstRequest)
	})
}

func TestStalledBodyIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, dial := guardedServer(t, testLimits, http.HandlerFunc(ok))
		c := dial()
		io.WriteString(c, "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\nhalf")
		eventually(t, "a request whose body does not end", endsAfter(t, c), testLimits.active)
	})
}

func TestUnreadAnswerIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		took := make(chan time.Duration, 1)
		_, dial := guardedServer(t, testLimits, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Write(make([]byte, 1<<20))
			took <- time.Since(began)
		}))
		io.WriteString(dial(), "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
		eventually(t, "an answer that is not taken", <-took, testLimits.active)
	})
}

func TestConnectionOfMachineWithOwnIntervalStaysOpen(t *testing.T) { // R45
	synctest.Test(t, func(t *testing.T) {
		l := testLimits
		l.checkInInterval = func() time.Duration { return 30 * time.Second }
		_, dial := guardedServer(t, l, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { extendIdleForInterval(r.Context(), 10*time.Minute) }))
		c := dial()
		io.WriteString(c, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
		eventually(t, "the connection", endsAfter(t, c), 20*time.Minute+30*time.Second)
	})
}

func TestKeptConnectionIsClosedAfterIdleLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, dial := guardedServer(t, testLimits, http.HandlerFunc(ok))
		c := dial()
		answer := make([]byte, 4096)
		for range 5 {
			io.WriteString(c, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
			if n, err := c.Read(answer); err != nil || n == 0 {
				t.Fatalf("a kept connection ended: %v", err)
			}
			time.Sleep(testLimits.idle - 2*guardInterval)
		}

		eventually(t, "an idle connection", endsAfter(t, c)+testLimits.idle-2*guardInterval, testLimits.idle)
		synctest.Wait()

		g.mu.Lock()
		defer g.mu.Unlock()

		if len(g.conns) != 0 {
			t.Errorf("%d closed connections are still looked after", len(g.conns))
		}
	})
}

func TestLongAnswerStaysOpenWhileRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const parts, size = 40, 64 << 10
		_, dial := guardedServer(t, testLimits, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			for range parts {
				w.Write(make([]byte, size))
			}
		}))

		c := dial()
		io.WriteString(c, "GET / HTTP/1.0\r\n\r\n")
		got, buf := 0, make([]byte, size)
		for {
			n, err := io.ReadFull(c, buf)
			if got += n; err != nil {
				break
			}
			time.Sleep(testLimits.active / 8)
		}

		if got < parts*size {
			t.Errorf("cut off after %d of %d bytes", got, parts*size)
		}
	})
}

// A client that holds all allowed connections must not block others.
func TestNewConnectionIsServedAtConnectionLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, dial := guardedServer(t, testLimits, http.HandlerFunc(ok))
		g.maxWeight = 32
		for range 3 {
			for range g.maxWeight {
				dial()
			}
			time.Sleep(2 * guardInterval)
		}

		c := dial()
		answer := make([]byte, 4096)
		for range 2 {
			io.WriteString(c, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
			if n, err := c.Read(answer); err != nil || n == 0 {
				t.Fatalf("the latest connection is not served: %v", err)
			}
		}

		synctest.Wait()
		g.mu.Lock()
		defer g.mu.Unlock()

		if len(g.conns) > g.maxWeight {
			t.Errorf("%d connections are open, at most %d may be", len(g.conns), g.maxWeight)
		}
	})
}

// A connection that sends long headers needs much more memory than a silent one, so the plane allows fewer of them.
// They must not crowd out other clients.
func TestLongHeadersCountAsSeveralConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, dial := guardedServer(t, connTimeouts{firstRequest: time.Minute, active: time.Minute, idle: time.Hour}, http.HandlerFunc(ok))
		g.maxWeight = 64
		honest, answer := dial(), make([]byte, 4096)

		ask := func() {
			t.Helper()
			io.WriteString(honest, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
			if n, err := honest.Read(answer); err != nil || n == 0 {
				t.Fatalf("the other client is not served: %v", err)
			}
		}

		ask()
		time.Sleep(2 * guardInterval)
		for range g.maxWeight / 2 {
			c := dial()
			go io.WriteString(c, "GET / HTTP/1.1\r\n"+strings.Repeat("a:"+strings.Repeat("x", 35)+"\n", 400)) // Go 1.27 rejects more than 500 lines by itself
			synctest.Wait()
		}

		g.mu.Lock()
		open := len(g.conns)
		g.mu.Unlock()

		if open > 8 {
			t.Errorf("%d connections with 15 KiB of headers are open, at most 8 may be", open)
		}

		ask()
		synctest.Wait()

		g.mu.Lock()
		defer g.mu.Unlock()

		sum := 0
		for d := range g.conns {
			sum += d.weight()
		}

		if g.totalWeight != sum {
			t.Errorf("the weight is %d, but that of all connections is %d", g.totalWeight, sum)
		}
	})
}
