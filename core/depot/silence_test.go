package depot

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func neverRespond(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

func TestStreamGetterReportsSilenceAfterOneTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		getter := NewStreamGetter(t.Context(), BuiltIn{Client: clientOf(t, neverRespond)}, Object{}, new(sync.Mutex))
		defer getter.Close()

		began := time.Now()
		_, err := getter.Get(t.Context(), Object{})
		if took := time.Since(began); !errors.Is(err, ErrIdleTimeout) || took != defaultIdleTimeout {
			t.Errorf("got %v after %v, want a timeout after %v", err, took, defaultIdleTimeout)
		}
	})
}

func TestArchiveDownloadReportsSilenceAfterOneTimeout(t *testing.T) {
	archive := newTestArchive(t, 6, 1000)
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), defaultIdleTimeout+time.Second)
		defer cancel()

		var stuck string
		clientOf(t, neverRespond).DownloadArchive(ctx, &archive.offer, t.TempDir(), func(d wire.OrderDownload) {
			if ctx.Err() == nil {
				stuck = d.StuckReason
			}
		})
		if stuck != wire.StuckSilent {
			t.Errorf("got the reason %q, want %q", stuck, wire.StuckSilent)
		}
	})
}
