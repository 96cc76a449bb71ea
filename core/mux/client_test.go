package mux

import (
	"context"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/fault"
)

func TestFrozenServerIsReported(t *testing.T) {
	tier.Slow(t)
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	_, err = (&Client{socket: path}).Call(ctx, Hello{Op: OpToken})
	if err == nil || !strings.Contains(fault.Of(err).Hint, "--no-mux") {
		t.Errorf(`Call: got %v, want an error with hint containing "--no-mux"`, err)
	}
}

func TestBannerGoesToItsOwnRequest(t *testing.T) {
	client, server := net.Pipe()
	defer client.Close()
	go func() {
		defer server.Close()
		ReadMessage(server, new(Hello))
		WriteMessage(server, Answer{HelperOutput: []byte("banner")})
		WriteMessage(server, Answer{})
	}()

	var first, own strings.Builder // the first machine has opened the mux
	_, err := (&Client{helperStderr: &first}).exchange(client, Hello{HelperStderr: &own}, nil)
	if err != nil || own.String() != "banner" || first.Len() > 0 {
		t.Errorf("got %q, and %q for the first machine (%v); want the banner only for this one", &own, &first, err)
	}
}
