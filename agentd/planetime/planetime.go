// Package planetime remembers the plane's time across restarts and reboots, so that a machine whose clock has jumped ahead
// can still verify the plane's certificate (R27, package planecert).
//
// The estimate is the last time from the plane, plus the time that the agent has seen pass. It misses the time without a
// running agent, and at each restart the time since the last write. The file is written once a day. While the estimate is
// over a day behind the machine's clock, it is written hourly and at the exit, so that short runs add up.
//
// The invariant: an answer never moves the estimate back to before the machine's own clock. A thief of the plane's TLS key
// therefore cannot keep a machine at a time at which the key is valid, and a machine still recovers from a plane whose clock
// was ahead.
//
// Losing the file only loses that second chance until the next check-in, so the package reports no errors.
package planetime

import (
	"path/filepath"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/agentd/clock"
	"fleet.example/fleet/core/system/durable"
)

const (
	fileName     = "plane-time" // one time in RFC 3339 format
	saveInterval = 24 * time.Hour
	// laggingSaveInterval applies while the machine's clock is more than saveInterval ahead of the estimate.
	laggingSaveInterval = time.Hour
)

// Keeper holds the estimate. It is safe for concurrent use. A nil Keeper knows nothing.
type Keeper struct {
	path  string
	clock clock.Source

	mu      sync.Mutex
	known   time.Time     // zero if the plane has never answered
	knownAt time.Duration // the result of elapsed() at that time
	saved   time.Time
}

// Open reads the time that is stored in a data directory, if there is one.
func Open(data string, src clock.Source) *Keeper {
	k := &Keeper{path: filepath.Join(data, fileName), clock: src}
	if text, err := durable.ReadPrivate(k.path, 64); err == nil {
		k.saved, _ = time.Parse(time.RFC3339, strings.TrimSpace(string(text)))
	}
	k.known, k.knownAt = k.saved, k.elapsed()
	return k
}

// elapsed reads a clock that nobody can set. Where possible, it includes sleep.
func (k *Keeper) elapsed() time.Duration {
	r := k.clock.Read()
	if r.SinceBoot > 0 {
		return r.SinceBoot
	}
	return r.Mono
}

// Estimate returns a time that the plane's clock has reached, or the zero time. It does not use the disk.
func (k *Keeper) Estimate() time.Time {
	if k == nil {
		return time.Time{}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.estimateLocked()
}

func (k *Keeper) estimateLocked() time.Time {
	if k.known.IsZero() {
		return k.known
	}
	return k.known.Add(k.elapsed() - k.knownAt)
}

// Record takes the time from an answer of the plane. It does not use the disk.
func (k *Keeper) Record(answer time.Time) {
	if k == nil || answer.IsZero() {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()

	floor := k.estimateLocked()
	if own := k.clock.Read().Wall; own.Before(floor) {
		floor = own
	}
	if answer.Before(floor) {
		answer = floor
	}
	k.known, k.knownAt = answer, k.elapsed()
}

// SaveIfDue writes the estimate if the stored one is outdated.
func (k *Keeper) SaveIfDue() { k.save(laggingSaveInterval) }

// SaveBeforeExit is like SaveIfDue, but keeps even a short run of a machine whose clock is ahead.
func (k *Keeper) SaveBeforeExit() { k.save(time.Minute) }

func (k *Keeper) save(intervalIfLagging time.Duration) {
	if k == nil {
		return
	}

	k.mu.Lock()
	now := k.estimateLocked()
	interval := saveInterval
	if k.clock.Read().Wall.Sub(now) > saveInterval {
		interval = intervalIfLagging
	}
	isDue := now.Sub(k.saved).Abs() >= interval
	if isDue {
		k.saved = now
	}
	k.mu.Unlock()

	if isDue {
		durable.WriteFile(k.path, []byte(now.UTC().Format(time.RFC3339)+"\n"), 0o600)
	}
}
