package shim

import (
	"time"

	"fleet.example/fleet/core/protocol/wire/frame"
)

// maxKeyDelay is how long a frame can be under way before its connection counts as stalled.
const maxKeyDelay = 5 * time.Second

// keyClock finds keys that were typed at an outdated screen. A stalled connection delivers them when it recovers, so
// the client alone cannot hold them back. The two computers' clocks are never compared, only how far each has advanced.
type keyClock struct {
	arrived time.Time     // when the previous Seen frame, or the Attach frame, arrived
	sent    time.Duration // the client's clock in that frame
}

// isStale reports whether the input after a Seen frame must be refused. The output so far ends at `end`.
func (k *keyClock) isStale(view frame.View, end int64, now time.Time) bool {
	delay := now.Sub(k.arrived) - (view.Clock - k.sent)
	k.arrived = now
	k.sent = view.Clock
	return view.Offset < end && (view.Quiet || delay > maxKeyDelay)
}
