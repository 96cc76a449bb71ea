package login

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"net/netip"
	"sync"
	"time"
)

// FailureLimiter limits the number of failed attempts from each source address.
type FailureLimiter struct {
	Now func() time.Time

	keyOnce          sync.Once
	hmacKey          [32]byte
	mu               sync.Mutex
	failuresBySource map[[16]byte]*failures
}

type failures struct {
	count       int
	windowStart time.Time
}

const (
	// limitWindow is how long the limiter remembers failed attempts and the hashed address they came from
	// (R18).
	limitWindow          = 10 * time.Minute
	maxFailuresPerSource = 30 // failures allowed per source within limitWindow
	maxSources           = 8192
)

func (l *FailureLimiter) sourceAddrDigest(remote string) [16]byte {
	id := remote
	if ap, err := netip.ParseAddrPort(remote); err == nil {
		a := ap.Addr().Unmap()
		bits := 32
		if a.Is6() {
			bits = 64 // length of the usual IPv6 prefix of one household or host
		}
		if p, err := a.WithZone("").Prefix(bits); err == nil {
			id = p.String()
		}
	}

	return l.keyedDigest(id)
}

// keyedDigest returns an HMAC of id, using a key that only this process knows.
func (l *FailureLimiter) keyedDigest(id string) [16]byte {
	l.keyOnce.Do(func() { rand.Read(l.hmacKey[:]) })
	h := hmac.New(sha256.New, l.hmacKey[:])
	h.Write([]byte(id))
	return [16]byte(h.Sum(nil)[:16])
}

// NetworkDigest returns a digest of the network to which an address belongs. It groups addresses more
// coarsely than RecordFailure does (/24 for IPv4, /48 for IPv6), because somebody with one address in a network
// can easily get others.
func (l *FailureLimiter) NetworkDigest(remote string) [16]byte {
	if ap, err := netip.ParseAddrPort(remote); err == nil {
		a := ap.Addr().Unmap()
		bits := 24
		if a.Is6() {
			bits = 48 // length of the usual IPv6 prefix of one site
		}
		if p, err := a.WithZone("").Prefix(bits); err == nil {
			remote = p.String()
		}
	}
	return l.keyedDigest("network " + remote)
}

// RecordFailure counts a failure. If the source has too many, RecordFailure returns how long it must wait.
func (l *FailureLimiter) RecordFailure(remote string) (wait time.Duration) {
	src := l.sourceAddrDigest(remote)
	now := l.Now()

	l.mu.Lock()
	defer l.mu.Unlock()

	if l.failuresBySource == nil {
		l.failuresBySource = map[[16]byte]*failures{}
	}

	f := l.failuresBySource[src]
	if f == nil || now.Sub(f.windowStart) >= limitWindow {
		if f == nil && len(l.failuresBySource) >= maxSources {
			l.makeRoom(now)
		}
		f = &failures{windowStart: now}
		l.failuresBySource[src] = f
	}

	if f.count++; f.count <= maxFailuresPerSource {
		return 0
	}

	return limitWindow - now.Sub(f.windowStart)
}

// Sweep deletes the failure counts that are older than limitWindow.
func (l *FailureLimiter) Sweep() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expire(l.Now())
}

func (l *FailureLimiter) expire(now time.Time) {
	for s, f := range l.failuresBySource {
		if now.Sub(f.windowStart) >= limitWindow {
			delete(l.failuresBySource, s)
		}
	}
}

// makeRoom makes room to track another source address. It removes expired entries first. If the table is still too
// full, as in a distributed attack, it removes arbitrary entries.
func (l *FailureLimiter) makeRoom(now time.Time) {
	l.expire(now)
	for s := range l.failuresBySource {
		if len(l.failuresBySource) < maxSources {
			return
		}
		delete(l.failuresBySource, s)
	}
}
