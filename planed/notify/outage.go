package notify

import (
	"context"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// The leader's lease and the saved state are in the database, so its outage is reported from memory. The last leader reports it
// first. The other replicas cannot know whether it did, and follow much later.
const (
	outageKind     = "database_unavailable"
	leaderAfter    = 6  // rounds; a failover usually takes less
	followersAfter = 90 // rounds
)

// outage is what a replica knows about its database.
type outage struct {
	ledAt    time.Time // when this replica last was the leader
	reported bool      // the last event said that the database is unavailable
	change   *scheduled
}

// reportOutage reports the start and the end of an outage, and returns true while it lasts.
func (n *Notifier) reportOutage(ctx context.Context) (isDown bool) {
	o, now := &n.outage, time.Now()
	isDown = n.HasDatabase != nil && !n.HasDatabase()
	if isDown == o.reported {
		o.change = nil
		return isDown
	}

	if o.change == nil {
		delay := leaderAfter * n.Policy.MinInterval()
		if wasLeader := now.Sub(o.ledAt) < delay+time.Minute; isDown && !wasLeader {
			delay = followersAfter * n.Policy.MinInterval()
		}
		o.change = &scheduled{noticed: now, due: now.Add(delay)}
	}

	doc := &wire.Notification{Schema: wire.SchemaNotification, Event: wire.NotifyProblem, At: wire.Time{Time: o.change.noticed}, Plane: n.URL(),
		Kind: outageKind, Summary: "a replica of the plane cannot use its database, and rejects all machines and users"}
	if !isDown {
		doc.Event, doc.Summary = wire.NotifyResolved, "resolved: "+doc.Summary
	}

	if !now.Before(o.change.due) && n.retry.allows(&o.change.delivery) && n.send(ctx, doc, o.change) {
		o.reported = isDown
		o.change = nil
	}

	return isDown
}
