package server

import (
	"bytes"
	"context"
	"net"
	"sync/atomic"
	"testing"

	"fleet.example/fleet/core/client/dialer"
	"fleet.example/fleet/core/depot"
)

// countDials gives the fixture a new client, and counts the connections of all requests with the returned context.
func (f *fixture) countDials() (context.Context, *atomic.Int32) {
	f.Close()
	f.Client = depot.NewClient(f.url, f.server.Pin(), depot.Route{})
	dials := new(atomic.Int32)
	return dialer.With(f.t.Context(), func(ctx context.Context, network, address string) (net.Conn, error) {
		dials.Add(1)
		return new(net.Dialer).DialContext(ctx, network, address)
	}), dials
}

func TestOnlySmallUploadReusesReservationsConnection(t *testing.T) {
	for _, c := range []struct {
		name       string
		size       int
		wantsDials bool
	}{
		{"one piece", 1000, false},
		{"two pieces", depot.FilesPieceBytes + 1, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newFixture(t)
			ctx, dials := f.countDials()
			var recorded depot.DeleteToken
			files, err := depot.UploadOrderFiles(ctx, f.reservation(depot.MaxStoredArchiveBytes), depot.Route{},
				bytes.NewReader(randomBytes(c.size)), true, func(deletion depot.DeleteToken) { recorded = deletion })
			must(t, err)
			if got := dials.Load(); (got > 0) != c.wantsDials {
				t.Errorf("got %d new connections, want some: %t", got, c.wantsDials)
			}

			must(t, f.DeleteSlot(ctx, recorded))
			if _, err := f.Download(ctx, files.IndexPath); err == nil {
				t.Error("the recorded token did not delete the upload")
			}
		})
	}
}
