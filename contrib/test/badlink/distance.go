package badlink

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"
)

// Distance relays connections with a delay, and counts their round trips. It limits no bandwidth. It is safe for concurrent use.
type Distance struct {
	RoundTrip time.Duration

	mu     sync.Mutex
	counts Counts
}

// Counts describes the traffic of all relays of a Distance.
type Counts struct {
	Trips     int // the longest chain of round trips that follow each other, with those of TCP and TLS
	Answers   int // how often a server has answered, with the handshakes of TLS
	DownBytes int
}

// Take returns the counts, and sets them to 0.
func (d *Distance) Take() Counts {
	d.mu.Lock()
	defer d.mu.Unlock()
	counts := d.counts
	d.counts = Counts{}
	return counts
}

// Relay passes the connections for an address on to a target, until the test ends.
func (d *Distance) Relay(t testing.TB, addr, target string) {
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	acceptAll(t, listener, func(client net.Conn) { d.relay(t.Context(), client, target) })
}

// exchange is the state of one connection. The mutex of its Distance guards it.
type exchange struct {
	*Distance
	depth  int // of its latest round trip
	asking bool
}

func (d *Distance) relay(ctx context.Context, client net.Conn, target string) {
	defer client.Close()
	d.mu.Lock()
	e := &exchange{Distance: d, depth: d.counts.Trips + 1}
	d.mu.Unlock()

	time.Sleep(d.RoundTrip) // the handshake of TCP
	server, err := new(net.Dialer).DialContext(ctx, "tcp", target)
	if err != nil {
		return
	}

	var sending sync.WaitGroup
	sending.Go(func() {
		pass(server, client, e.ask)
		server.Close()
	})

	pass(client, server, e.answer)
	client.Close()
	sending.Wait()
}

// pass copies one direction. It calls before() for each piece.
func pass(to, from net.Conn, before func(bytes int)) {
	buffer := make([]byte, 256<<10)
	for {
		n, err := from.Read(buffer)
		if err != nil {
			return
		}
		before(n)
		if _, err := to.Write(buffer[:n]); err != nil {
			return
		}
	}
}

// ask delays the first piece of a request by a whole round trip.
func (e *exchange) ask(bytes int) {
	const closeNotify = 24 // the size of the alert that ends TLS 1.3; nobody waits for its answer
	e.mu.Lock()
	begins := !e.asking && bytes != closeNotify
	if begins {
		e.asking = true
		e.depth = max(e.depth, e.counts.Trips) + 1
	}
	e.mu.Unlock()
	if begins {
		time.Sleep(e.RoundTrip)
	}
}

func (e *exchange) answer(bytes int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.counts.DownBytes += bytes
	if e.asking {
		e.asking = false
		e.counts.Answers++
		e.counts.Trips = max(e.counts.Trips, e.depth)
	}
}
