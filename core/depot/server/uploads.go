package server

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"fleet.example/fleet/core/depot"
)

const (
	// keepUploadsFor is how long the beginning of an object waits for its rest.
	keepUploadsFor = 3 * 24 * time.Hour
	// arrivingFor is how long after its last byte an upload counts as making progress. It covers a hang and a new attempt.
	arrivingFor = 90 * time.Second
)

// uploads keeps the beginnings of objects, one for each slot, so that their uploads can continue. Losing one costs only
// time, so the files are not flushed and do not survive a restart. It is safe for concurrent use.
type uploads struct {
	dir   string
	limit int64 // of the uploads that no request holds, in bytes
	now   func() time.Time

	copying sync.Mutex // see spool

	mu     sync.Mutex
	bySlot map[string]*upload
}

// upload is the beginning of an object. Only the request that holds it changes its fields, with uploads.mu locked.
type upload struct {
	slot, object, mac string
	size              int64
	grown             time.Time

	interrupt func()        // makes the request that holds the upload end soon; nil if there is none
	released  chan struct{} // closed when that request has ended
}

func (s *uploads) path(u *upload) string { return filepath.Join(s.dir, "upload-"+u.slot) }

// hold returns the upload of these bytes, which is empty if the slot had another one. The caller must release it. A
// request that holds the slot is interrupted, because the loss of its connection may not have been noticed yet.
func (s *uploads) hold(ctx context.Context, slot, object, mac string, interrupt func()) (*upload, error) {
	s.mu.Lock()
	u := s.bySlot[slot]
	for u != nil && u.interrupt != nil {
		u.interrupt()
		released := u.released
		s.mu.Unlock()
		select {
		case <-released:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		s.mu.Lock()
		u = s.bySlot[slot]
	}
	defer s.mu.Unlock()

	if u == nil || u.object != object || u.mac != mac {
		u = &upload{slot: slot, object: object, mac: mac}
		s.bySlot[slot] = u
	}

	u.interrupt = interrupt
	u.released = make(chan struct{})
	return u, nil
}

// grow records that bytes were appended to the upload's file.
func (s *uploads) grow(u *upload, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	u.size += int64(n)
	u.grown = s.now()
}

// release ends a hold. Unless "keep" is set, it removes the upload.
func (s *uploads) release(u *upload, keep bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	u.interrupt = nil
	close(u.released)
	if keep && u.size > 0 {
		s.trim()
	} else {
		s.remove(u)
	}
}

// arriving reports whether the upload of an object makes progress.
func (s *uploads) arriving(slot, object string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	u := s.bySlot[slot]
	return u != nil && u.object == object && s.now().Sub(u.grown) < arrivingFor
}

func (s *uploads) sweep() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.trim()
}

// trim removes the uploads that are too old, and the oldest ones beyond the limit. The caller holds the mutex.
func (s *uploads) trim() {
	newestFirst := slices.SortedFunc(maps.Values(s.bySlot), func(a, b *upload) int { return b.grown.Compare(a.grown) })
	var used int64
	for _, u := range newestFirst {
		if u.interrupt != nil {
			continue
		}
		used += depot.Cost(u.size)
		if used > s.limit || s.now().Sub(u.grown) > keepUploadsFor {
			s.remove(u)
		}
	}
}

func (s *uploads) remove(u *upload) {
	delete(s.bySlot, u.slot)
	os.Remove(s.path(u)) // the next start removes what stays
}
