package storage

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/core/depot"
)

// namesShelf is a shelf that stores only each object's expiry. It refuses one name.
type namesShelf struct {
	depot.Shelf
	refused string

	mu    sync.Mutex
	until map[string]time.Time
	puts  int
}

func (s *namesShelf) List(context.Context, string) (items []depot.ShelfItem, _ error) {
	for name := range s.until {
		items = append(items, depot.ShelfItem{Name: name, Size: 1})
	}
	return items, nil
}

func (s *namesShelf) Get(context.Context, string) ([]byte, error) { return []byte("x"), nil }

func (s *namesShelf) Put(_ context.Context, _ depot.Reservation, name string, _ []byte, until time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if name == s.refused {
		return errors.New("the depot is full")
	}
	s.until[name] = until
	s.puts++
	return nil
}

func TestCopyContinuesAndSkipsTemporaryObjects(t *testing.T) { // R53
	const version, piece = "releases/till/version.1.a.b", "releases/till/files.1.0"
	tomorrow := time.Now().Add(24 * time.Hour)
	want := map[string]time.Time{version: {}, piece: {}, "releases/till/files.1.patch-0-0": {}, "batches/a/1": tomorrow, "batches/a/2": tomorrow}

	from := &namesShelf{until: maps.Clone(want)}
	from.until["releases/till/patch-abc-0"] = tomorrow
	from.until["batches/a/expired"] = time.Now().Add(-time.Hour)
	to := &namesShelf{until: map[string]time.Time{}, refused: piece}
	c := DepotCopier{
		From:                 from,
		To:                   to,
		ReserveDestination:   func() (depot.Reservation, error) { return nil, nil },
		DestinationFreeBytes: func() int64 { return math.MaxInt64 },
		BatchRecordExpiry:    func(item depot.ShelfItem, _ []byte) time.Time { return from.until[item.Name] },
		OnProgress:           func(_, _ int64) {},
	}

	got, err := c.Run(t.Context())
	if _, hasVersion := to.until[version]; err == nil || hasVersion || !slices.Equal(got.UnfinishedReleases, []string{"till"}) {
		t.Fatalf("got %+v, %v and %v; want till to be unfinished, and no version without its files", got, err, to.until)
	}

	to.refused = ""
	if got, err = c.Run(t.Context()); err != nil || !slices.Equal(got.CompletedReleases, []string{"till"}) {
		t.Fatalf("got %+v, %v; want till to be copied", got, err)
	}
	if !maps.Equal(to.until, want) || to.puts != len(want) {
		t.Errorf("got %v after %d uploads, want each of %v once", to.until, to.puts, want)
	}
}

func TestOneReleaseDoesNotBlockCopyOfOthers(t *testing.T) { // R53
	for name, c := range map[string]struct {
		refused   string
		free      int64
		wantError string
		wantPuts  int
	}{
		"failed object": {"releases/app/files.1.0", math.MaxInt64, "full", 3},
		"small depot":   {"", 2 * depot.QuotaCost(1), "app needs", 2},
	} {
		to := &namesShelf{until: map[string]time.Time{}, refused: c.refused}
		got, err := DepotCopier{
			From: &namesShelf{until: map[string]time.Time{
				"releases/app/version.1.a.b": {}, "releases/app/files.1.0": {}, "releases/app/files.1.1": {},
				"releases/till/version.1.a.b": {}, "releases/till/files.1.0": {},
			}},
			To:                   to,
			ReserveDestination:   func() (depot.Reservation, error) { return nil, nil },
			DestinationFreeBytes: func() int64 { return c.free },
			OnProgress:           func(_, _ int64) {},
		}.Run(t.Context())

		if err == nil || !strings.Contains(err.Error(), c.wantError) || !slices.Equal(got.CompletedReleases, []string{"till"}) || to.puts != c.wantPuts {
			t.Errorf("%s: got %+v and %v after %d uploads, want only till to be copied", name, got, err, to.puts)
		}
	}
}
