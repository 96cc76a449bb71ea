// Package clockjump decides whether the clock is reliable enough to delete records for their age.
//
// Invariant: after the clock has jumped, nothing is deleted until the plane has run for as long as the jump was, or for
// a week. Running time is measured with the monotonic clock. A clock that returns to the expected time is trusted at
// once. Expired records are refused whether or not they are deleted, so the doubt costs only disk space.
//
// The invariant could break in these places:
//
//   - A restart would forget the jump. The last trusted time is therefore kept in a file.
//   - The file is missing or damaged. The caller's estimate of when the plane last ran takes its place.
//   - The file cannot be written. The next start then finds an older time, and doubts more, not less.
//
// A long downtime looks like a jump, and delays deletions in the same way.
//
// The package must not know what is deleted.
package clockjump

import (
	"encoding/json"
	"sync"
	"time"

	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/textfile"
)

const (
	// jumpThreshold is the largest difference that is no jump. The file is up to an hour old when the plane stops.
	jumpThreshold = 3 * time.Hour
	// acceptJumpAfter is the running time after which any jump is accepted.
	acceptJumpAfter = 7 * 24 * time.Hour
)

// record is the content of the file.
type record struct {
	LastTrustedTime time.Time     `json:"trusted"`    // the last trusted reading of the clock
	DoubtedRuntime  time.Duration `json:"doubted_ns"` // how long the plane has run since then
}

// Guard watches the clock of one plane. It is safe for concurrent use.
type Guard struct {
	statePath string

	mu         sync.Mutex
	record     record
	lastCallAt time.Time // when CheckClockTrusted or Open last ran, with a monotonic reading
}

// Open reads the file. lastRan is used if the file has no time.
func Open(file string, lastRan time.Time) *Guard {
	g := &Guard{statePath: file, lastCallAt: time.Now()}
	b, err := textfile.ReadDecoded(file, 1<<10)
	if err != nil || json.Unmarshal(b, &g.record) != nil || g.record.LastTrustedTime.IsZero() {
		g.record = record{LastTrustedTime: lastRan}
	}
	return g
}

// CheckClockTrusted reports whether records may be deleted because they are too old at the time "now". Call it about once an hour.
// A nil *Guard trusts every time.
func (g *Guard) CheckClockTrusted(now time.Time) bool {
	if g == nil {
		return true
	}

	g.mu.Lock()
	defer g.mu.Unlock()

	g.record.DoubtedRuntime += time.Since(g.lastCallAt)
	g.lastCallAt = time.Now()
	now = now.Round(0)
	jump := now.Sub(g.record.LastTrustedTime.Add(g.record.DoubtedRuntime)).Abs()
	trusted := jump <= jumpThreshold || g.record.DoubtedRuntime >= min(jump, acceptJumpAfter)
	if trusted {
		g.record = record{LastTrustedTime: now.UTC()}
	}

	if b, err := json.Marshal(g.record); err == nil {
		durable.WriteFile(g.statePath, b, 0o600) // the package comment says why an error is harmless
	}

	return trusted
}
