package api

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"fleet.example/fleet/core/protocol/alertkind"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

var problemsDesc = prometheus.NewDesc("fleet_problems", "Machines, orders and other items that need attention, as in fleet overview.",
	[]string{"kind", "severity"}, nil)

// problemGauges is a Prometheus collector with one series for each row of alertkind.Kinds, and one for
// alertkind.DatabaseUnavailable.
type problemGauges struct {
	api *API

	mu             sync.Mutex
	cached         wire.Overview
	cacheExpiresAt time.Time
}

func (*problemGauges) Describe(ch chan<- *prometheus.Desc) { ch <- problemsDesc }

func (g *problemGauges) Collect(ch chan<- prometheus.Metric) {
	report := func(kind alertkind.Kind, count int) {
		ch <- prometheus.MustNewConstMetric(problemsDesc, prometheus.GaugeValue, float64(count), kind.Name, kind.Severity())
	}

	if g.api.checkDatabase() != nil { // the other kinds are unknown now, and a zero would resolve their alerts
		report(alertkind.DatabaseUnavailable, 1)
		return
	}
	report(alertkind.DatabaseUnavailable, 0)

	doc, err := g.cachedOverview()
	for _, kind := range alertkind.Kinds {
		count := kind.CountAffected(&doc, g.api.Now())
		if err == nil || count > 0 { // an incomplete overview still has the facts about the server, such as cannot_write
			report(kind, count)
		}
	}
}

// cachedOverview caches a result for twenty times as long as it took, so that frequent scrapes cannot keep a large plane busy.
func (g *problemGauges) cachedOverview() (wire.Overview, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()

	g.mu.Lock()
	defer g.mu.Unlock()

	started := g.api.Now()
	if started.Before(g.cacheExpiresAt) {
		return g.cached, nil
	}

	doc, err := g.api.wholeOverview(ctx, machine.Requester{HasOwnerRole: true})
	if err == nil {
		g.cached = doc
		g.cacheExpiresAt = started.Add(20 * g.api.Now().Sub(started))
	}

	return doc, err
}
