package depot

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"syscall"
	"testing"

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
