package login

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"net/netip"
	"sync"
	"time"
)

// Limiter limits the number of failed attempts from each source address.
type Limiter struct {
	Now func() time.Time

	once   sync.Once
	key    [32]byte
	mu     sync.Mutex
	window map[[16]byte]*failures
}

type failures struct {
	n     int
	since time.Time
}

const (
	// limitWindow is how long the limiter remembers failed attempts and the hashed address they came from
	// (R18).
	limitWindow  = 10 * time.Minute
	limitPerHost = 30 // failures allowed per source within limitWindow
	limitSources = 8192
)

func (l *Limiter) source(remote string) [16]byte {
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

	return l.keyed(id)
}

// keyed returns an HMAC of id, using a key that only this process knows.
func (l *Limiter) keyed(id string) [16]byte {
	l.once.Do(func() { rand.Read(l.key[:]) })
	h := hmac.New(sha256.New, l.key[:])
	h.Write([]byte(id))
	return [16]byte(h.Sum(nil)[:16])
}

// Network returns a digest of the network to which an address belongs. It groups addresses more
// coarsely than Fail does (/24 for IPv4, /48 for IPv6), because somebody with one address in a network
// can easily get others.
func (l *Limiter) Network(remote string) [16]byte {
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
	return l.keyed("network " + remote)
}

// Fail counts a failure. If the source has too many, Fail returns how long it must wait.
func (l *Limiter) Fail(remote string) (wait time.Duration) {
	src := l.source(remote)
	now := l.Now()

	l.mu.Lock()
	defer l.mu.Unlock()

	if l.window == nil {
		l.window = map[[16]byte]*failures{}
	}

	f := l.window[src]
	if f == nil || now.Sub(f.since) >= limitWindow {
		if f == nil && len(l.window) >= limitSources {
			l.sweep(now)
		}
		f = &failures{since: now}
		l.window[src] = f
	}

	if f.n++; f.n <= limitPerHost {
		return 0
	}

	return limitWindow - now.Sub(f.since)
}

// Sweep deletes the failure counts that are older than limitWindow.
func (l *Limiter) Sweep() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expire(l.Now())
}

func (l *Limiter) expire(now time.Time) {
	for s, f := range l.window {
		if now.Sub(f.since) >= limitWindow {
			delete(l.window, s)
		}
	}
}

// sweep makes room to track another source address. It removes expired entries first. If the table is still too
// full, as in a distributed attack, it removes arbitrary entries.
func (l *Limiter) sweep(now time.Time) {
	l.expire(now)
	for s := range l.window {
		if len(l.window) < limitSources {
			return
		}
		delete(l.window, s)
	}
}
