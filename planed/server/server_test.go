package server

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/machine"
)

// newPlane creates a plane on loopback and returns its options.
func newPlane(t *testing.T) *Options {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "data")
	made, err := datadir.Init(t.Context(), datadir.InitOptions{Dir: dir, URL: "https://localhost", Owner: "dana", Now: time.Now()})
	if err != nil {
		t.Fatal(err)
	}
	return &Options{Dir: dir, Plane: made.Plane, ListenAddrs: []string{"127.0.0.1:0"}, MetricsListen: "127.0.0.1:0",
		Policy: machine.Policy{ConfiguredInterval: 30 * time.Second}, MaxKeepAliveConns: 16, Log: hclog.NewNullLogger()}
}

// startServer runs a plane.
func startServer(t *testing.T, o *Options) *Server {
	t.Helper()
	s, err := Start(o)
	if err != nil {
		t.Fatal(err)
	}

	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx, nil) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})

	return s
}

// A program on the same host opens many connections to the metrics port, or never finishes a
// request. The plane closes these connections and still serves others.
func TestMetricsPortClosesExcessAndSlowConnections(t *testing.T) {
	s := startServer(t, newPlane(t))
	at := s.listeners[0].Addr().String() // the metrics port is opened first
	open := func() net.Conn {
		c, err := net.Dial("tcp", at)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}

	isClosed := func(what string, c net.Conn) {
		t.Helper()
		c.SetDeadline(time.Now().Add(15 * time.Second))
		// The connection is reset if the plane closes it before it has read the request.
		if _, err := c.Read(make([]byte, 1)); err != io.EOF && !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("%s stays open: %v", what, err)
		}
	}

	fresh := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}} // each scrape must open a connection
	scrape := func() {
		t.Helper()
		resp, err := fresh.Get("http://" + at + "/metrics")
		if err != nil {
			t.Fatal(err)
		}
		io.Copy(io.Discard, resp.Body)
		resp.Body.Close()
	}

	s.guard.mu.Lock()
	s.guard.maxWeight = 16
	s.guard.mu.Unlock()

	first := open()
	scrape() // the plane accepts connections in order, so it has accepted `first` when scrape() returns
	s.guard.closeTimedOut()
	for range 16 {
		open()
	}
	isClosed("the oldest of 17 connections", first)

	s.guard.closeTimedOut() // the next connection is now younger than the others, so it is not closed to make room
	slow := open()
	io.WriteString(slow, "GET /metrics HTTP/1.1\r\nHost: localhost\r\nX-Slow: ")
	scrape()
	for range 2 + s.guard.timeouts.firstRequest/guardInterval {
		s.guard.closeTimedOut()
	}
	isClosed("a connection without a complete request", slow)
}

func TestFailedStartLeavesNothingOpen(t *testing.T) {
	o := newPlane(t)
	o.AuditSinkPath = filepath.Join(o.Dir, "audit.jsonl")
	o.ListenAddrs = append(o.ListenAddrs, "127.0.0.1:no-port")
	if _, err := Start(o); err == nil {
		t.Fatal("the plane started")
	}

	open, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Skip("this system does not list the open files of a process")
	}

	for _, fd := range open {
		if file, err := os.Readlink("/proc/self/fd/" + fd.Name()); err == nil && strings.HasPrefix(file, o.Dir) {
			t.Errorf("%s is still open", file)
		}
	}
}
