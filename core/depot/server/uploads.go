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

func (p *partialUploads) path(u *partialUpload) string { return filepath.Join(p.dir, "upload-"+u.key) }

// takeOver returns the upload of these bytes, which is empty if the key had another one. The caller must release it. A
// request that holds the key is interrupted, because the loss of its connection may not have been noticed yet.
func (p *partialUploads) takeOver(ctx context.Context, key, object, mac string, interrupt func()) (*partialUpload, error) {
	p.mu.Lock()
	u := p.byKey[key]
	for u != nil && u.interruptHolder != nil {
		u.interruptHolder()
		released := u.released
		p.mu.Unlock()
		select {
		case <-released:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		p.mu.Lock()
		u = p.byKey[key]
	}
	defer p.mu.Unlock()

	if u == nil || u.object != object || u.contentMAC != mac {
		u = &partialUpload{key: key, object: object, contentMAC: mac}
		p.byKey[key] = u
	}

	u.interruptHolder = interrupt
	u.released = make(chan struct{})
	return u, nil
}

// recordAppend records that bytes were appended to the upload's file.
func (p *partialUploads) recordAppend(u *partialUpload, n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	u.receivedBytes += int64(n)
	u.lastWriteAt = p.now()
}

// release ends a hold. Unless "keep" is set, it removes the upload.
func (p *partialUploads) release(u *partialUpload, keep bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	u.interruptHolder = nil
	close(u.released)
	if keep && u.receivedBytes > 0 {
		p.evictLocked()
	} else {
		p.remove(u)
	}
}

// isInProgress reports whether the upload of an object makes progress.
func (p *partialUploads) isInProgress(key, object string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	u := p.byKey[key]
	return u != nil && u.object == object && p.now().Sub(u.lastWriteAt) < activeUploadWindow
}

func (p *partialUploads) sweep() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.evictLocked()
}

// evictLocked removes the uploads that are too old, and the oldest ones beyond the limit. The caller holds the mutex.
func (p *partialUploads) evictLocked() {
	newestFirst := slices.SortedFunc(maps.Values(p.byKey), func(a, b *partialUpload) int { return b.lastWriteAt.Compare(a.lastWriteAt) })
	var used int64
	for _, u := range newestFirst {
		if u.interruptHolder != nil {
			continue
		}
		used += depot.QuotaCost(u.receivedBytes)
		if used > p.maxIdleBytes || p.now().Sub(u.lastWriteAt) > uploadRetention {
			p.remove(u)
		}
	}
}

func (p *partialUploads) remove(u *partialUpload) {
	delete(p.byKey, u.key)
	os.Remove(p.path(u)) // the next start removes what stays
}
