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

// outputRun is the output since the last long pause. A quiet client on a working connection has everything before it.
type outputRun struct {
	offset int64
	began  time.Time
}

// noteOutputRun is called before output is stored.
func (s *session) noteOutputRun() {
	const pause = frame.QuietAfter - frame.OnTime
	if now := time.Now(); now.Sub(time.Unix(0, s.lastOutput.Load())) >= pause {
		s.latestRun.Store(&outputRun{s.spool.State().End, now})
	}
}

// isStale reports whether the input after a Seen frame must be refused. The output so far ends at `end`. `latest` is nil if
// it has never paused.
func (k *keyClock) isStale(view frame.View, end int64, latest *outputRun, now time.Time) bool {
	isLate := now.Sub(k.arrived)-(view.Clock-k.sent) > maxKeyDelay
	k.arrived = now
	k.sent = view.Clock
	isInFlight := latest != nil && view.Offset >= latest.offset && now.Sub(latest.began) <= frame.OnTime
	isOutputStalled := view.Quiet && !isInFlight
	return view.Offset < end && (isLate || isOutputStalled)
}
