package notify

import (
	"context"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// queued is an event that is not about one machine. It waits in the saved state until it is sent.
type queued struct {
	Event   string             `json:"event"`
	At      time.Time          `json:"at"`
	Summary string             `json:"summary"`
	Group   *wire.MachineGroup `json:"group,omitempty"`
	Expiry  *wire.Expiry       `json:"expiry,omitempty"`
	Batch   *wire.Batch        `json:"batch,omitempty"`
	Kind    string             `json:"kind,omitempty"`
	scheduled
}

const (
	// maxOutbox limits the queued events. Further ones are noticed again when there is room.
	maxOutbox = 100
	// expiryEvery is how often the Notifier looks for certificates and tokens that expire, in rounds.
	expiryEvery = 6
)

func (n *Notifier) enqueue(event queued) {
	n.state.Outbox = append(n.state.Outbox, event)
	n.changed = true
}

// sendOutbox sends the queued events. It keeps their order, so that a return is not reported before the absence.
func (n *Notifier) sendOutbox(ctx context.Context) {
	started := time.Now()
	for len(n.state.Outbox) > 0 && ctx.Err() == nil && time.Since(started) <= roundLimit {
		q := &n.state.Outbox[0]
		doc := &wire.Notification{Schema: wire.SchemaNotification, Event: q.Event, At: wire.Time{Time: q.At}, Plane: n.URL(),
			Summary: q.Summary, Group: q.Group, Expiry: q.Expiry, Batch: q.Batch, Kind: q.Kind}
		if started.Before(q.due) || !n.attempt(ctx, doc, &q.scheduled) {
			return
		}
		if q.Event == wire.NotifyProblem && q.failures >= maxAttempts { // a problem that lasts is queued again
			maps.DeleteFunc(n.state.Problems, func(_, summary string) bool { return summary == q.Summary })
		}
		n.state.Outbox = n.state.Outbox[1:]
		n.changed = true
	}
}

// reportExpiring queues one event when a certificate or token is about to expire, and one when a certificate has expired.
func (n *Notifier) reportExpiring(ctx context.Context) error {
	now := time.Now()
	if now.Sub(n.expiryRead) < expiryEvery*n.Policy.MinGap() {
		return nil
	}
	soon, err := n.Expiry.Soon(ctx, asOwner, now)
	if err != nil {
		return err
	}
	n.expiryRead = now
	var warned []wire.Expiry
	for _, e := range soon {
		known := slices.ContainsFunc(n.state.Warned, func(w wire.Expiry) bool { return w.Summary() == e.Summary() })
		if !known && len(n.state.Outbox) >= maxOutbox {
			continue
		}
		if !known {
			n.enqueue(queued{Event: wire.NotifyExpiring, At: now, Summary: e.Summary(), Expiry: &e})
		}
		warned = append(warned, e)
	}
	n.changed = n.changed || len(warned) != len(n.state.Warned)
	n.state.Warned = warned
	return nil
}
