package server

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"fleet.example/fleet/core/system/diskspace"
)

func getHealth(s *Server) *httptest.ResponseRecorder {
	response := httptest.NewRecorder()
	s.routes().ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/healthz", nil))
	return response
}

func TestHealthReportsSpaceAndFaults(t *testing.T) {
	onDisk := func(free int64) func(*Server) {
		return func(s *Server) {
			s.slotStore.statDisk = func() diskspace.Disk { return diskspace.Disk{TotalBytes: 1 << 30, FreeBytes: free} }
		}
	}

	for _, test := range []struct {
		name   string
		cause  func(*Server)
		status int
		text   string
	}{
		{"healthy", onDisk(1 << 29), http.StatusOK, `{"used_percent":0}`},
		{"full", func(s *Server) { s.slotStore.usedBytes.Store(9 << 20) }, http.StatusOK, `"used_percent":75`},
		{"others have filled the disk", onDisk(1 << 20), http.StatusOK, `"low_on_disk":true`},
		{"unreadable signers", func(s *Server) { s.signersPath = s.slotStore.slotsDir }, http.StatusServiceUnavailable, errNoSigners.text},
		{"no connections", func(s *Server) { s.openConns.Store(maxConnections) }, http.StatusServiceUnavailable, errNoConnections.text},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := openIdleServer(t)
			test.cause(s)
			got := httptest.NewRecorder()
			s.withErrorResponse(s.serveHealth).ServeHTTP(got, httptest.NewRequest(http.MethodGet, "/healthz", nil))
			if got.Code != test.status || !strings.Contains(got.Body.String(), test.text) {
				t.Errorf("got %d %s, want %d %s", got.Code, got.Body, test.status, test.text)
			}

			if public := getHealth(s); public.Code != test.status || strings.Contains(public.Body.String(), "used") {
				t.Errorf("the main port returned %d %s, want %d without the space", public.Code, public.Body, test.status)
			}
		})
	}
}

// openIdleServer returns a depot that runs no goroutines, so that a test can replace its disk.
func openIdleServer(t *testing.T) *Server {
	f := newFixture(t)
	config := f.config
	config.DataDir = t.TempDir()

	s, err := Open(config)
	must(t, err)
	t.Cleanup(s.Close)
	return s
}

func TestDeadDiskFailsHealthAndBlocksOneThread(t *testing.T) {
	s := openIdleServer(t)
	synctest.Test(t, func(t *testing.T) {
		repaired := make(chan struct{})
		entered := make(chan struct{}, 10)
		s.snapshotSlot = make(chan struct{}, 1)
		s.publicHealthSlot = make(chan struct{}, 1)
		s.slotStore.statDisk = func() diskspace.Disk {
			entered <- struct{}{}
			<-repaired
			return diskspace.Disk{}
		}
		defer close(repaired)

		for range 3 {
			if got := getHealth(s); got.Code != http.StatusServiceUnavailable || len(entered) != 1 {
				t.Errorf("got status %d with %d blocked calls, want 503 with one", got.Code, len(entered))
			}
		}
	})
}

func TestMetricsAreOnlyOnTheirOwnListener(t *testing.T) {
	s := openIdleServer(t)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)

	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { s.ServeMonitoring(ctx, listener, true) })
	defer wg.Wait()
	defer cancel()

	public := httptest.NewRecorder()
	s.routes().ServeHTTP(public, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	if public.Code != http.StatusNotFound {
		t.Errorf("the public port responds to /metrics with %d", public.Code)
	}

	withoutToken := httptest.NewRequest(http.MethodPut, "/v1/objects/"+strings.Repeat("a", 64)+"/files.0", nil)
	s.routes().ServeHTTP(httptest.NewRecorder(), withoutToken)

	response, err := http.Get("http://" + listener.Addr().String() + "/metrics")
	must(t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	must(t, err)

	for _, want := range []string{"healthy 1", "used_bytes 0", "relay_streams 0", "waiting_machines 0", `refusals_total{reason="denied"} 1`} {
		if !strings.Contains(string(text), "\nfleet_depot_"+want+"\n") {
			t.Errorf("the metrics do not have %s:\n%s", want, text)
		}
	}
}
