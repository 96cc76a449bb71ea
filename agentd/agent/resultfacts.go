package agent

import (
	"context"
	"encoding/json"
	"time"

	"fleet.example/fleet/agentd/order"
	"fleet.example/fleet/core/protocol/wire"
)

// factsWait is how long a result waits for the facts.
const factsWait = 2 * time.Second

// withFacts is a connection that adds the machine's facts and releases to the result of each order, so that a person who has
// seen the result also sees what the order has changed.
type withFacts struct {
	order.Plane
	agent *Agent
}

// ReportOrder implements order.Plane.
func (p withFacts) ReportOrder(ctx context.Context, id string, r wire.OrderReport) (*wire.OrderLease, error) {
	if r.State == wire.OrderDone || r.State == wire.OrderInterrupted {
		p.agent.addFromSession(&r, id)
		r.Facts = p.agent.facts.Fresh(factsWait)
		r.Releases = ReportReleases(p.agent.releases, p.agent.health)
		facts, _ := json.Marshal(r.Facts)
		releases, _ := json.Marshal(r.Releases)
		if len(facts)+len(releases) > wire.MaxReportedFacts {
			r.Facts = nil
			p.agent.checkInSoon()
		}
	}

	return p.Plane.ReportOrder(ctx, id, r)
}

// addFromSession completes the result of an order. The session has these parts, because the journal's format is fixed.
func (a *Agent) addFromSession(r *wire.OrderReport, id string) {
	e, known := a.orders.Load().Journal.Lookup(order.Name{Machine: a.store.Machine(), ID: id})
	if known && e.Session != "" {
		r.Warning = a.sessions.Warning(e.Session)
		r.Download = a.sessions.Downloaded(e.Session)
	}
}
