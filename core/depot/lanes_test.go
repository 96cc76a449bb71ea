package depot

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// gateway serves a limited number of connections. It makes further ones wait, or rejects them.
type gateway struct {
	places  chan struct{}
	rejects bool
	delay   func(dial int32) time.Duration // before a connection asks for a place; can be nil

	dials, waiting atomic.Int32
}

func (g *gateway) wrap(dial dialFunc) dialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		if n := g.dials.Add(1); g.delay != nil {
			time.Sleep(g.delay(n))
		}
		if err := g.takePlace(ctx); err != nil {
			return nil, err
		}

		conn, err := dial(ctx, network, address)
		return gatewayConn{conn, sync.OnceFunc(func() { <-g.places })}, err
	}
}

func (g *gateway) takePlace(ctx context.Context) error {
	select {
	case g.places <- struct{}{}:
		return nil
	default:
	}
	if g.rejects {
		return syscall.ECONNREFUSED
	}

	g.waiting.Add(1)
	defer g.waiting.Add(-1)
	select {
	case g.places <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

type gatewayConn struct {
	net.Conn
	leave func()
}

func (c gatewayConn) Close() error {
	c.leave()
	return c.Conn.Close()
}

const gatewayObjects = 4 * MaxWidth

// client returns a client of a depot on a fast link, for which each object takes a tenth of a second.
func (g *gateway) client(t *testing.T, d *distantDepot) *Client {
	object := make([]byte, 1<<20)
	client := clientThrough(t, g.wrap, func(w http.ResponseWriter, _ *http.Request) {
		d.count(0, 1)
		defer d.count(0, -1)
		time.Sleep(100 * time.Millisecond)
		w.Write(object)
	})
	client.url = "https://depot:8444"
	client.link.lastHeader.Store(&http.Header{})
	return client
}

func downloadNumber(client *Client) AttemptFunc {
	return func(ctx context.Context, number int, _ bool) error {
		return client.resumeDownload(ctx, fmt.Sprint("/", number), new(partialDownload))
	}
}

func gatewayStream(attempt AttemptFunc) lookaheadStream {
	return lookaheadStream{end: func() int { return gatewayObjects }, isLengthKnown: true, horizon: maxObjectsAhead, attempt: attempt}
}

// transferAll fails if an object takes a second of simulated time, which is far less than any timeout.
func transferAll(t *testing.T, client *Client, stream lookaheadStream) {
	t.Helper()
	ahead := client.startLookahead(t.Context(), gatewayObjects, stream)
	defer ahead.Stop()

	for n := range gatewayObjects {
		began := time.Now()
		if err := ahead.Await(n); err != nil || time.Since(began) >= time.Second {
			t.Fatalf("object %d: got %v after %v", n, err, time.Since(began))
		}
	}
}

func TestNoObjectWaitsForUnopenedConnection(t *testing.T) {
	firstIsLast := func(dial int32) time.Duration { return time.Duration(MaxWidth+1-dial) * 10 * time.Millisecond }
	for _, c := range []struct {
		name          string
		isLengthKnown bool
		rejects       bool
	}{
		{"further ones wait", true, false},
		{"further ones are rejected", true, true},
		{"the main one waits", false, false},
		{"the main one is rejected", false, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := &gateway{places: make(chan struct{}, 2), rejects: c.rejects, delay: firstIsLast}
				d := &distantDepot{archive: new(testArchive)}
				client := g.client(t, d)
				stream := gatewayStream(downloadNumber(client))
				stream.isLengthKnown = c.isLengthKnown

				transferAll(t, client, stream)
				synctest.Wait()
				if dials := g.dials.Load(); d.busiest != 2 || dials > MaxWidth+1 || g.waiting.Load() != 0 {
					t.Errorf("got %d connections after %d dials, of which %d continue; want 2 after one round, and none",
						d.busiest, dials, g.waiting.Load())
				}
				if _, err := client.Download(t.Context(), "/0"); err != nil {
					t.Errorf("the client's next request: got %v", err)
				}
			})
		})
	}
}

func TestAbandonedDialSparesConnectionOfOtherTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &gateway{places: make(chan struct{}, 2)}
		client := g.client(t, &distantDepot{archive: new(testArchive)})
		client.sharesTransport = true
		pool := newLanePool(client, new(WidthLimit))

		for range 2 {
			if _, err := client.Download(t.Context(), "/0"); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			pool.growTo(t.Context(), 1)
			pool.discard(pool.take(), true)
		}
		if got := g.dials.Load(); got != 1 {
			t.Errorf("got %d dials, want 1", got)
		}
	})
}

func TestRejectedConnectionNarrowsRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &gateway{places: make(chan struct{}, 2), rejects: true}
		var limit WidthLimit
		for range 3 {
			client := g.client(t, &distantDepot{archive: new(testArchive)})
			stream := gatewayStream(downloadNumber(client))
			stream.limit = &limit
			transferAll(t, client, stream)
			synctest.Wait()
		}

		if got, want := g.dials.Load(), int32(MaxWidth+2+2); got != want {
			t.Errorf("got %d dials, want %d", got, want)
		}
	})
}

func TestOutageDoesNotNarrowRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &gateway{places: make(chan struct{}), rejects: true}
		client := g.client(t, nil)
		ahead := client.startLookahead(t.Context(), gatewayObjects, gatewayStream(downloadNumber(client)))
		defer ahead.Stop()

		if err := ahead.Await(0); !errors.Is(err, ErrUnreachable) || client.link.limit.get() != MaxWidth {
			t.Errorf("got %v and the limit %d, want ErrUnreachable and no limit", err, client.link.limit.get())
		}
	})
}

func TestSlowHandshakeIsNoFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		laterAreSlow := func(dial int32) time.Duration { return time.Duration(min(dial-1, 1)) * 1550 * time.Millisecond }
		g := &gateway{places: make(chan struct{}, MaxWidth), delay: laterAreSlow}
		d := &distantDepot{archive: new(testArchive)}
		client := g.client(t, d)

		transferAll(t, client, gatewayStream(downloadNumber(client)))
		if d.busiest != MaxWidth || g.dials.Load() != MaxWidth {
			t.Errorf("got %d connections after %d dials, want %d of each", d.busiest, g.dials.Load(), MaxWidth)
		}
	})
}

func TestCallersRetryGetsPlaceAtGateway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &gateway{places: make(chan struct{}, 2)}
		client := g.client(t, &distantDepot{archive: new(testArchive)})
		failure := errors.New("the disk is full")
		ahead := client.startLookahead(t.Context(), gatewayObjects, gatewayStream(func(context.Context, int, bool) error { return failure }))
		defer ahead.Stop()

		if err := ahead.Await(0); err != failure {
			t.Fatalf("got %v, want %v", err, failure)
		}
		if _, err := client.Download(t.Context(), "/0"); err != nil {
			t.Errorf("got %v", err)
		}
	})
}
