package storetest

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fleet.example/fleet/planed/store"
)

func sharedRecords(t *testing.T, f Fixture) {
	s, ctx := f.Open(t), t.Context()
	defer s.Close()

	if err := s.Ping(ctx); err != nil {
		t.Fatal(err)
	}

	for revision := range int64(2) { // the record is created, and then changed
		var wg sync.WaitGroup
		var wins, winner atomic.Int64
		for i := range int64(8) {
			wg.Go(func() {
				err := s.PutShared(ctx, store.SharedRecord{Name: "a_/1", Revision: revision, Value: []byte{byte(i), 0, 255, byte(revision)}})
				if err == nil {
					wins.Add(1)
					winner.Store(i)
				} else if !errors.Is(err, store.ErrChanged) {
					t.Error(err)
				}
			})
		}

		wg.Wait()
		got, err := s.ListShared(ctx, "a_/")
		if err != nil || wins.Load() != 1 || len(got) != 1 || got[0].Revision != revision+1 || int64(got[0].Value[0]) != winner.Load() {
			t.Fatalf("%d writers of revision %d succeeded; the store has %v, %v", wins.Load(), revision, got, err)
		}
	}

	if err := s.PutShared(ctx, store.SharedRecord{Name: "missing", Revision: 1, Value: []byte("x")}); !errors.Is(err, store.ErrChanged) {
		t.Errorf("unexpected result when updating a missing record: %v", err)
	}
	if err := s.PutShared(ctx, store.SharedRecord{Name: "ab/1", Value: []byte("x"), Expires: Base}); err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		swept  time.Duration
		prefix string
		want   int
	}{{-time.Second, "a", 2}, {-time.Second, "a_", 1}, {time.Second, "ab", 0}, {time.Hour, "a", 1}} {
		swept := s.SweepShared(ctx, Base.Add(c.swept))
		if got, err := s.ListShared(ctx, c.prefix); len(got) != c.want || err != nil || swept != nil {
			t.Errorf("%+v: got %v, %v, %v", c, got, err, swept)
		}
	}
}
