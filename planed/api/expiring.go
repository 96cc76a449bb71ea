package api

import (
	"context"
	"encoding/json"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/expirywarn"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// expiringCollector is a Prometheus collector for the plane's certificates and for tokens.
type expiringCollector struct {
	watch *expirywarn.Watch
	now   func() time.Time
}

var (
	expiringDesc = prometheus.NewDesc("fleet_expiring",
		"Certificates of the plane and tokens that expire soon, and certificates that have expired.", []string{"kind"}, nil)
	planeCertExpiryDesc = prometheus.NewDesc("fleet_plane_certificate_end_timestamp_seconds", "When a certificate of the plane expires.", []string{"kind"}, nil)
)

func (expiringCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- expiringDesc
	ch <- planeCertExpiryDesc
}

func (e expiringCollector) Collect(ch chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()

	soon, err := e.watch.Expiring(ctx, machine.Requester{HasOwnerRole: true}, e.now())
	counts := map[string]float64{}
	for _, s := range soon {
		counts[s.Kind]++
	}

	for _, kind := range expirywarn.Kinds {
		if kind != wire.ExpiryToken || err == nil {
			ch <- prometheus.MustNewConstMetric(expiringDesc, prometheus.GaugeValue, counts[kind], kind)
		}
	}

	for kind, c := range e.watch.CertificatesByKind() {
		ch <- prometheus.MustNewConstMetric(planeCertExpiryDesc, prometheus.GaugeValue, float64(c.NotAfter.Unix()), kind)
	}
}

func (a *API) addExpiringCertsAndTokens(ctx context.Context, by machine.Requester, doc *wire.Overview) (err error) {
	doc.Expiring, err = a.ExpiryWatch.Expiring(ctx, by, a.Now())
	return err
}

func (a *API) addExpiringLoginKeys(ctx context.Context, by machine.Requester, doc *wire.Overview) (err error) {
	if by.ManagesAll() && !by.IsLimited {
		doc.ExpiringKeys, err = a.Store.ExpiringKeys(ctx, a.Now())
	}
	return err
}

// setHeaderIfTokenExpiring tells a job that its token expires soon.
func (a *API) setHeaderIfTokenExpiring(c *call) {
	token := store.Token{Name: c.principal.Name, Scopes: c.principal.Scopes, CreatedAt: c.principal.TokenCreatedAt, ExpiresAt: c.principal.ExpiresAt}
	if c.principal.Kind == "token" && expirywarn.TokenNeedsWarning(token, a.Now()) {
		c.setTokenExpiryHeader(token)
	}
}

// setTokenExpiryHeader describes a token to the caller who has presented it.
func (c *call) setTokenExpiryHeader(t store.Token) {
	text, err := json.Marshal(wire.Token{Name: t.Name, Scopes: t.Scopes, CreatedAt: wire.Time{Time: t.CreatedAt}, ExpiresAt: wire.Time{Time: t.ExpiresAt}})
	if err == nil {
		c.w.Header().Set(wire.HeaderTokenEnds, string(text))
	}
}
