package depot

import (
	"context"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestUploadWidensOnlyIfDepotResumesEachPiece(t *testing.T) {
	const pieces = 12
	path := filepath.Join(t.TempDir(), "piece")
	if err := os.WriteFile(path, make([]byte, 1<<20), 0o600); err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		name   string
		header http.Header
		want   int
	}{
		{"connections to spare", http.Header{wire.HeaderLevel: {"2"}, HeaderSpare: {"8444"}}, maxParallelPieces},
		{"busy", http.Header{wire.HeaderLevel: {"2"}, HeaderSpare: {TextBusy}}, 1},
		{"no level", nil, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := &distantDepot{archive: new(testArchive)}
				client := clientOf(t, func(w http.ResponseWriter, r *http.Request) {
					d.count(0, 1)
					defer d.count(0, -1)
					io.Copy(io.Discard, r.Body)
					time.Sleep(100 * time.Millisecond) // one connection already counts as a fast link
					maps.Copy(w.Header(), c.header)
				})
				client.url = "https://depot:8444"

				writer := &SlotWriter{client: client, grant: &wire.DepotGrant{Token: "token"}}
				ahead := writer.StartLookahead(t.Context(), 0, pieces, new(WidthLimit), func(ctx context.Context, number int, isOptional bool) error {
					file, err := os.Open(path)
					if err != nil {
						return err
					}
					defer file.Close()
					return writer.PutFile(ctx, Object{Stream: StreamFetched, SequenceNumber: number}, file, true, isOptional)
				})
				defer ahead.Stop()

				for n := range pieces {
					if err := ahead.Await(n); err != nil {
						t.Fatal(err)
					}
				}
				if d.busiest != c.want {
					t.Errorf("got %d uploads at once, want %d", d.busiest, c.want)
				}
			})
		})
	}
}
