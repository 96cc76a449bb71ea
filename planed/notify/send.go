package notify

import (
	"context"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/redact"
)

// longestPause limits the pause of a failing destination, in rounds.
const longestPause = 64

// destination backs off when the program fails for several different events in a row, so that a webhook that is down or
// rate-limited gets one attempt for each pause, however many events wait. A single event that always fails delays no other.
type destination struct {
	failed *scheduled // the event of the last attempt, if that failed
	pause  time.Duration
	until  time.Time
}

func (d *destination) isPaused() bool { return time.Now().Before(d.until) }

func (d *destination) noteFailure(s *scheduled, round time.Duration) {
	if d.failed != nil && d.failed != s {
		d.pause = min(2*max(d.pause, round), longestPause*round)
		d.until = time.Now().Add(d.pause)
	}
	d.failed = s
}

// attempt sends a notification if this replica is still the leader. If it returns false, the caller must try again at s.due.
func (n *Notifier) attempt(ctx context.Context, doc *wire.Notification, s *scheduled) (done bool) {
	if n.destination.isPaused() || (n.Duty != nil && n.Duty.Hold(ctx) != n.term) {
		return false
	}
	return n.send(ctx, doc, s)
}

func (n *Notifier) send(ctx context.Context, doc *wire.Notification, s *scheduled) (done bool) {
	err := n.Send(ctx, doc)
	if err == nil || ctx.Err() != nil {
		n.failure.Store(nil)
		n.destination = destination{}
		return err == nil
	}
	n.failure.Store(new(redact.Addresses(err.Error())))
	n.destination.noteFailure(s, n.Policy.MinGap())
	log := n.Log.With("event", doc.Event, "machine", doc.Machine.ID, "error", n.Failure())
	if s.failures++; s.failures == maxAttempts {
		log.Error("the notification program failed too often; dropping the event")
		return true
	}
	pause := n.Policy.MinGap() << s.failures
	s.due = time.Now().Add(pause)
	log.Warn("the notification program failed", "retry_in", pause.String())
	return false
}
