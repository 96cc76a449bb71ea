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

// problemGauges is a Prometheus collector with one series for each row of alertkind.Kinds.
type problemGauges struct {
	api *API

	mu             sync.Mutex
	cached         wire.Overview
	cacheExpiresAt time.Time
}

func (*problemGauges) Describe(ch chan<- *prometheus.Desc) { ch <- problemsDesc }

func (g *problemGauges) Collect(ch chan<- prometheus.Metric) {
	doc, err := g.cachedOverview()
	if err != nil { // the other metrics must still arrive, and they show that the store fails
		return
	}
	for _, kind := range alertkind.Kinds {
		count := kind.CountAffected(&doc, g.api.Now())
		ch <- prometheus.MustNewConstMetric(problemsDesc, prometheus.GaugeValue, float64(count), kind.Name, kind.Severity())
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
