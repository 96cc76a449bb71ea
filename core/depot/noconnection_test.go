package depot

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/client/dialer"
)

func TestOnlyRequiredRequestWithoutConnectionIsReported(t *testing.T) { // R64
	server := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer server.Close()
	full := dialer.With(t.Context(), func(context.Context, string, string) (net.Conn, error) { return nil, syscall.ECONNREFUSED })
	abandoned, cancel := context.WithCancel(full)
	cancel()

	for _, c := range []struct {
		name             string
		ctx              context.Context
		isOptional, want bool
	}{
		{"no connection", full, false, true},
		{"no further connection", full, true, false},
		{"abandoned", abandoned, false, false},
		{"cut off", t.Context(), false, false},
	} {
		got := false
		client := NewClient(server.URL, PinOf(server.Certificate()), Route{OnNoConnection: func() { got = true }})
		_, err := client.do(c.ctx, request{method: http.MethodGet, path: PathUsage, isOptional: c.isOptional})
		client.Close()
		if err == nil || got != c.want {
			t.Errorf("%s: reported = %v after %v, want %v", c.name, got, err, c.want)
		}
	}
}

func TestQueuedConnectionIsReportedWhileRequestWaits(t *testing.T) { // R64
	synctest.Test(t, func(t *testing.T) {
		ctx, giveUp := context.WithCancel(t.Context())
		defer giveUp()
		queueing := dialer.With(ctx, func(context.Context, string, string) (net.Conn, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		})

		var reports atomic.Int32
		client := NewClient("https://127.0.0.1:1", "", Route{OnNoConnection: func() { reports.Add(1) }})
		defer client.Close()
		go client.do(queueing, request{method: http.MethodGet, path: PathUsage})

		synctest.Sleep(handshakeHeadStart + time.Second)
		if got := reports.Load(); got != 0 {
			t.Errorf("got %d reports while the other port may still connect, want none", got)
		}
		synctest.Sleep(2 * time.Second)
		if got := reports.Load(); got != 1 {
			t.Errorf("got %d reports, want one", got)
		}
	})
}
