package notify

import (
	"context"
	"time"

	"fleet.example/fleet/core/protocol/alertkind"
	"fleet.example/fleet/core/protocol/wire"
)

// The leader's lease and the saved state are in the database, so its outage is reported from memory. The last leader reports it
// first. The other replicas cannot know whether it did, and follow much later.
const (
	leaderOutageRounds   = 6  // rounds; a failover usually takes less
	followerOutageRounds = 90 // rounds
)

// databaseOutage is what a replica knows about its database.
type databaseOutage struct {
	lastWasLeaderAt time.Time // when this replica last was the leader
	reportedAsDown  bool      // the last event said that the database is unavailable
	pendingChange   *pendingEvent
}

// reportDatabaseOutage reports the start and the end of an outage, and returns true while it lasts.
func (n *Notifier) reportDatabaseOutage(ctx context.Context) (isDown bool) {
	o, now := &n.databaseOutage, time.Now()
	isDown = n.IsDatabaseUsable != nil && !n.IsDatabaseUsable()
	if isDown == o.reportedAsDown || n.Scope != nil {
		o.pendingChange = nil
		return isDown
	}

	if o.pendingChange == nil {
		delay := leaderOutageRounds * n.Policy.MinInterval()
		if wasLeader := now.Sub(o.lastWasLeaderAt) < delay+time.Minute; isDown && !wasLeader {
			delay = followerOutageRounds * n.Policy.MinInterval()
		}
		o.pendingChange = &pendingEvent{noticedAt: now, notBefore: now.Add(delay)}
	}

	doc := &wire.Notification{Schema: wire.SchemaNotification, Event: wire.NotifyProblem,
		NoticedAt: wire.Time{Time: o.pendingChange.noticedAt}, PlaneURL: n.PlaneURL(),
		ProblemKind: alertkind.DatabaseUnavailable.Name, Summary: "a replica of the plane cannot use its database, and rejects all machines and users"}
	if !isDown {
		doc.Event, doc.Summary = wire.NotifyResolved, "resolved: "+doc.Summary
	}

	if !now.Before(o.pendingChange.notBefore) && n.retry.allowSend(&o.pendingChange.deliveryHistory) && n.send(ctx, doc, o.pendingChange) {
		o.reportedAsDown = isDown
		o.pendingChange = nil
	}

	return isDown
}
