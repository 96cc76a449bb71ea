package api

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/expiry"
	"fleet.example/fleet/planed/machine"
)

// expiring is a Prometheus collector for the plane's certificates and for tokens.
type expiring struct {
	watch *expiry.Watch
	now   func() time.Time
}

var (
	expiringDesc = prometheus.NewDesc("fleet_expiring", "Certificates of the plane and tokens that expire soon, and certificates that have expired.", []string{"kind"}, nil)
	expiresDesc  = prometheus.NewDesc("fleet_plane_certificate_end_timestamp_seconds", "When a certificate of the plane expires.", []string{"kind"}, nil)
)

func (expiring) Describe(ch chan<- *prometheus.Desc) {
	ch <- expiringDesc
	ch <- expiresDesc
}

func (e expiring) Collect(ch chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	soon, err := e.watch.Soon(ctx, machine.By{Owner: true}, e.now())
	counts := map[string]float64{}
	for _, s := range soon {
		counts[s.Kind]++
	}
	for _, kind := range expiry.Kinds {
		if kind != wire.ExpiryToken || err == nil {
			ch <- prometheus.MustNewConstMetric(expiringDesc, prometheus.GaugeValue, counts[kind], kind)
		}
	}
	for kind, c := range e.watch.Certificates() {
		ch <- prometheus.MustNewConstMetric(expiresDesc, prometheus.GaugeValue, float64(c.NotAfter.Unix()), kind)
	}
}

func (a *API) addExpiring(c *call, doc *wire.Overview) (err error) {
	doc.Expiring, err = a.Expiry.Soon(c.ctx(), c.by(), a.Now())
	return err
}
