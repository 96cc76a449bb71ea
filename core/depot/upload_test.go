package depot

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/iotest"

	"fleet.example/fleet/core/protocol/wire"
)

// openReservation grants everything at a test server.
type openReservation struct {
	Reservation
	server *httptest.Server
}

func (r openReservation) Grant(Slot, ...string) (wire.DepotGrant, error) {
	return wire.DepotGrant{URL: r.server.URL, Pin: PinOf(r.server.Certificate()), Token: "token"}, nil
}

func (r openReservation) ObjectURL(o Object) (string, error) {
	return r.server.URL + PathObjects + o.Name(), nil
}

func TestCrowdedOutPieceGetsAnotherAttempt(t *testing.T) {
	for otherSucceeds, want := range map[bool]int{true: 2, false: 1} {
		var s fileSender
		attempts := 0
		s.uploadWithSoloRetry(func() error {
			attempts++
			if otherSucceeds && attempts == 1 {
				s.uploadWithSoloRetry(func() error { return nil })
			}
			return ErrUnreachable
		})

		if attempts != want {
			t.Errorf("another piece succeeds: %t; got %d attempts, want %d", otherSucceeds, attempts, want)
		}
	}
}

func TestUnreadableArchiveCancelsUploads(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut {
			io.Copy(io.Discard, r.Body)
			<-r.Context().Done()
		}
	}))
	defer server.Close()

	ctx, cancel := context.WithTimeout(t.Context(), defaultIdleTimeout)
	defer cancel()

	archive := io.MultiReader(bytes.NewReader(make([]byte, FilesPieceBytes)), iotest.ErrReader(io.ErrClosedPipe))
	_, err := UploadOrderFiles(ctx, openReservation{server: server}, Route{}, archive, false, nil)
	if !errors.Is(err, io.ErrClosedPipe) || ctx.Err() != nil {
		t.Errorf("got %v (context: %v), want the read error before the deadline", err, ctx.Err())
	}
}

func TestArchiveTakesOneRoundTripPerPiece(t *testing.T) {
	var mu sync.Mutex
	questions, active, most := 0, 0, 0
	full := make(chan struct{})
	markFull := sync.OnceFunc(func() { close(full) })

	count := func(r *http.Request, change int) {
		mu.Lock()
		defer mu.Unlock()
		active += change
		most = max(most, active)
		if change > 0 && (r.Method == http.MethodGet || r.Header.Get("Expect") != "") {
			questions++
		}
		if active == maxParallelPieces {
			markFull()
		}
	}

	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		count(r, 1)
		defer count(r, -1)

		io.Copy(io.Discard, r.Body)
		if r.Method == http.MethodPut && strings.HasPrefix(r.URL.Path, PathUploads) {
			select {
			case <-full:
			case <-r.Context().Done():
			}
		}
	}))

	_, err := UploadOrderFiles(t.Context(), openReservation{server: server}, Route{}, bytes.NewReader(make([]byte, 5*FilesPieceBytes)), false, nil)
	server.Close()
	if err != nil || questions != 0 || most != maxParallelPieces {
		t.Errorf("%d extra round trips, %d uploads at once, error %v; want 0 and %d", questions, most, err, maxParallelPieces)
	}
}
