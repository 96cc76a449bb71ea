package agent

import (
	"context"
	"encoding/json"
	"time"

	"fleet.example/fleet/agentd/order"
	"fleet.example/fleet/core/protocol/wire"
)

// factsTimeout is how long a result waits for the facts.
const factsTimeout = 2 * time.Second

// resultEnrichingClient is a connection that adds the machine's facts and releases to the result of each order, so that a
// person who has seen the result also sees what the order has changed.
type resultEnrichingClient struct {
	order.PlaneClient
	agent *Agent
}

// ReportOrder implements order.PlaneClient.
func (c resultEnrichingClient) ReportOrder(ctx context.Context, id string, r wire.OrderReport) (*wire.OrderLease, error) {
	if r.State == wire.OrderDone || r.State == wire.OrderInterrupted {
		c.agent.addWarningAndDownload(&r, id)
		r.Facts = c.agent.facts.CollectWithTimeout(factsTimeout)
		r.Releases = BuildReleaseReport(c.agent.releases, c.agent.healthChecks)
		facts, _ := json.Marshal(r.Facts)
		releases, _ := json.Marshal(r.Releases)
		if len(facts)+len(releases) > wire.MaxReportedFactsBytes {
			r.Facts = nil
			c.agent.checkInSoon()
		}
	}

	return c.PlaneClient.ReportOrder(ctx, id, r)
}

// addWarningAndDownload completes the result of an order. The session has these parts, because the journal's format is fixed.
func (a *Agent) addWarningAndDownload(r *wire.OrderReport, id string) {
	e, known := a.orderRunner.Load().Journal.Lookup(order.JournalKey{MachineID: a.credentials.MachineID(), OrderID: id})
	if known && e.SessionID != "" {
		r.WarningOrCause = a.sessions.OrderWarning(e.SessionID)
		r.DownloadProgress = a.sessions.FinalDownloadStatus(e.SessionID)
	}
}
