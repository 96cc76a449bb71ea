package storage

import (
	"context"
	"os"
	"testing"
	"time"

	"fleet.example/fleet/core/depot"
)

type forgetfulShelf struct{ depot.Shelf }

func (forgetfulShelf) Get(context.Context, string) ([]byte, error) {
	return nil, depot.ErrObjectNotFound
}
func (forgetfulShelf) Put(context.Context, depot.Reservation, string, []byte, time.Time) error {
	return nil
}

func TestPublisherKeepsItsLatestUploads(t *testing.T) {
	cache := fileCache{Shelf: forgetfulShelf{}, dir: t.TempDir()}
	for name, age := range map[string]time.Duration{"new": 0, "older": time.Hour, "expired": 2 * fileCacheLifetime} {
		if err := cache.Put(t.Context(), nil, name, []byte("x"), time.Time{}); err != nil {
			t.Fatal(err)
		}
		os.Chtimes(cache.path(name), time.Time{}, time.Now().Add(-age))
	}

	for _, c := range []struct {
		limit int64
		name  string
		want  error
	}{{3, "expired", depot.ErrObjectNotFound}, {1, "older", depot.ErrObjectNotFound}, {1, "new", nil}} {
		cache.trim(c.limit)
		if _, err := cache.Get(t.Context(), c.name); err != c.want {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
