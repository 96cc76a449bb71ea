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
	// uploadRetention is how long the beginning of an object waits for its rest.
	uploadRetention = 3 * 24 * time.Hour
	// activeUploadWindow is how long after its last byte an upload counts as making progress. It covers a hang and a new attempt.
	activeUploadWindow = 90 * time.Second
)

// partialUploads keeps the beginnings of objects, one for each key (see uploadKeyFor), so that their uploads can continue.
// Losing one costs only time, so the files are not flushed and do not survive a restart. It is safe for concurrent use.
type partialUploads struct {
	dir          string
	maxIdleBytes int64 // of the uploads that no request holds
	now          func() time.Time

	copyMu sync.Mutex // see spoolReader

	mu    sync.Mutex
	byKey map[string]*partialUpload
}

// partialUpload is the beginning of an object. Only the request that holds it changes its fields, with partialUploads.mu locked.
type partialUpload struct {
	key, object, contentMAC string
	receivedBytes           int64
	lastWriteAt             time.Time

	interruptHolder func()        // makes the request that holds the upload end soon; nil if there is none
	released        chan struct{} // closed when that request has ended
}

func (s *partialUploads) path(u *partialUpload) string { return filepath.Join(s.dir, "upload-"+u.key) }

// takeOver returns the upload of these bytes, which is empty if the key had another one. The caller must release it. A
// request that holds the key is interrupted, because the loss of its connection may not have been noticed yet.
func (s *partialUploads) takeOver(ctx context.Context, key, object, mac string, interrupt func()) (*partialUpload, error) {
	s.mu.Lock()
	u := s.byKey[key]
	for u != nil && u.interruptHolder != nil {
		u.interruptHolder()
		released := u.released
		s.mu.Unlock()
		select {
		case <-released:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		s.mu.Lock()
		u = s.byKey[key]
	}
	defer s.mu.Unlock()

	if u == nil || u.object != object || u.contentMAC != mac {
		u = &partialUpload{key: key, object: object, contentMAC: mac}
		s.byKey[key] = u
	}

	u.interruptHolder = interrupt
	u.released = make(chan struct{})
	return u, nil
}

// recordAppend records that bytes were appended to the upload's file.
func (s *partialUploads) recordAppend(u *partialUpload, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	u.receivedBytes += int64(n)
	u.lastWriteAt = s.now()
}

// release ends a hold. Unless "keep" is set, it removes the upload.
func (s *partialUploads) release(u *partialUpload, keep bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	u.interruptHolder = nil
	close(u.released)
	if keep && u.receivedBytes > 0 {
		s.evictLocked()
	} else {
		s.remove(u)
	}
}

// isInProgress reports whether the upload of an object makes progress.
func (s *partialUploads) isInProgress(key, object string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	u := s.byKey[key]
	return u != nil && u.object == object && s.now().Sub(u.lastWriteAt) < activeUploadWindow
}

func (s *partialUploads) sweep() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.evictLocked()
}

// evictLocked removes the uploads that are too old, and the oldest ones beyond the limit. The caller holds the mutex.
func (s *partialUploads) evictLocked() {
	newestFirst := slices.SortedFunc(maps.Values(s.byKey), func(a, b *partialUpload) int { return b.lastWriteAt.Compare(a.lastWriteAt) })
	var used int64
	for _, u := range newestFirst {
		if u.interruptHolder != nil {
			continue
		}
		used += depot.QuotaCost(u.receivedBytes)
		if used > s.maxIdleBytes || s.now().Sub(u.lastWriteAt) > uploadRetention {
			s.remove(u)
		}
	}
}

func (s *partialUploads) remove(u *partialUpload) {
	delete(s.byKey, u.key)
	os.Remove(s.path(u)) // the next start removes what stays
}
