package server

import (
	"crypto/tls"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/client/planecert"
	"fleet.example/fleet/core/protocol/alpn"
	"fleet.example/fleet/core/protocol/cahint"
)

// greeted returns the hello of a new connection. Its client reads nothing.
func greeted(t *testing.T, g *connGuard, protocols ...string) *tls.ClientHelloInfo {
	client, server := net.Pipe()
	t.Cleanup(func() { client.Close() })
	accept := make(pipes, 1)
	accept <- server
	c, _ := g.wrapListener(accept).Accept()
	return &tls.ClientHelloInfo{Conn: c, SupportedProtos: protocols}
}

func TestHandshakesOfMachinesDoNotDelayPeople(t *testing.T) { // R19
	synctest.Test(t, func(t *testing.T) {
		var shed atomic.Int64
		g, h := newGuard(connTimeouts{}), newHandshakeLimiter(40, func() { shed.Add(1) })
		admitted := make(chan net.Conn, cap(h.slots)+15)
		for range cap(admitted) {
			hello := greeted(t, g, planecert.Config("https://plane", "", nil).NextProtos...)
			go func() {
				if _, err := h.admit(hello); err == nil {
					admitted <- hello.Conn
				}
			}()
		}

		want := func(waiting, refused int64) {
			t.Helper()
			if synctest.Wait(); len(admitted) != cap(h.slots) || h.waiting.Load() != waiting || shed.Load() != refused {
				t.Fatalf("%d run, %d wait, %d were refused", len(admitted), h.waiting.Load(), shed.Load())
			}
		}

		want(10, 5)
		if _, err := h.admit(greeted(t, g, "http/1.1")); err != nil || len(h.peopleLimiter.slots) != 1 {
			t.Fatalf("admit: got %v, want 1 entry in h.peopleLimiter.slots and no error", err)
		}

		go (<-admitted).Write([]byte("blocks"))
		(<-admitted).Close()
		want(8, 5)
		time.Sleep(handshakeWait)
		want(0, 13)
	})
}

func TestMachinesDoNotTakeTheConnectionsOfPeople(t *testing.T) { // R19
	g, h := newGuard(connTimeouts{}), newHandshakeLimiter(64, nil)
	shed := 0
	g.maxWeight, g.onShed = 64, func() { shed++ }
	for range 10 {
		hello := greeted(t, g, "h2")
		h.admit(hello)
		hello.Conn.(*guardedConn).releaseHandshakeSlot()
	}

	g.currentRound.Add(1)
	for range 200 {
		greeted(t, g)
	}

	people := 0
	for d := range g.conns {
		if d.isPerson.Load() {
			people++
		}
	}

	if people != g.maxWeight/16 || shed != 200-(len(g.conns)-people) {
		t.Fatalf("people keep %d connections; %d machines were reported as refused", people, shed)
	}
}

func TestWhoWaitsBehindMachines(t *testing.T) { // R19
	hint := cahint.ALPNForKeyID([]byte("root"))
	for name, c := range map[string]struct {
		protocols      []string
		waits, refused bool
	}{
		"agent":                {[]string{alpn.HTTP, alpn.Machine, hint}, true, true},
		"agent without ALPN":   {nil, true, true},
		"older agent or fleet": {[]string{alpn.HTTP, hint}, true, false},
		"fleet":                {[]string{alpn.HTTP, alpn.User, hint}, false, false},
		"browser":              {[]string{"h2", alpn.HTTP}, false, false},
		"health check":         {[]string{alpn.HTTP}, false, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			g, h := newGuard(connTimeouts{}), newHandshakeLimiter(40, func() {})
			for range cap(h.slots) {
				h.admit(greeted(t, g))
			}
			began := time.Now()
			_, err := h.admit(greeted(t, g, c.protocols...))
			if waited := time.Since(began); (waited > 0) != c.waits || (err != nil) != c.refused {
				t.Errorf("%s: waited %v, and got %v", name, waited, err)
			}
		})
	}
}
