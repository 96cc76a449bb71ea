package api

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/store"
)

// metrics are the counters of the plane. No label contains a machine, a person or
// an address.
type metrics struct {
	registry               *prometheus.Registry
	checkInsByValidity     [machinecred.Barred + 1]prometheus.Counter // number of check-ins, indexed by machinecred.Validity
	checkInsFailed         prometheus.Counter
	credRotationsStaged    prometheus.Counter
	credRotationsConfirmed prometheus.Counter
	requestsShed           prometheus.Counter
	unknownRoute           prometheus.Counter
	requests               *prometheus.CounterVec
	refusalsByCode         *prometheus.CounterVec
	clockSkewAhead         prometheus.Observer // skew of machine clocks that are ahead
	clockSkewBehind        prometheus.Observer
	gateRefused            prometheus.Counter
	// Requests that still use the old gate token during a rotation, from machines and from unknown callers.
	retiringGateMachineUses, retiringGateUnknownUses prometheus.Counter

	settingRotations *settingRotationCollector // nil until the first rotation engine is registered
	certificates     struct{ issued, refused prometheus.Counter }
	orders           orderCounters
	logUploads       struct{ stored, ignored, refused prometheus.Counter }
}

// errorCodes lists all error codes. Their counters are initialized to 0 at startup, because Prometheus does not
// count the first value of a new series as an increase.
var errorCodes = []string{wire.CodeUnauthorized, wire.CodeBehind, wire.CodeRevoked, wire.CodeBusy, wire.CodeBadRequest, wire.CodeTooLarge,
	wire.CodeNotFound, wire.CodeForbidden, wire.CodeConflict, wire.CodeDeleted, wire.CodeInternal, wire.CodeTouchRequired, wire.CodeSignatureRequired,
	wire.CodeTooManyOrders}

func newMetrics(st store.Store, p machine.Policy, certificateLifetime time.Duration, now func() time.Time) *metrics {
	m := &metrics{registry: prometheus.NewRegistry()}
	checkIns := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "fleet_checks_total", Help: "Check-ins, by the status of the presented credential, such as current, next or unauthorized."}, []string{"standing"})
	for s, name := range map[machinecred.Validity]string{
		machinecred.Unknown: "unauthorized", machinecred.Current: "current", machinecred.Next: "next",
		machinecred.Behind: "behind", machinecred.Revoked: "revoked", machinecred.Barred: "barred", // a bearer token in place of a certificate
	} {
		m.checkInsByValidity[s] = checkIns.WithLabelValues(name)
	}

	m.checkInsFailed = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "fleet_checks_failed_total", Help: "Check-ins that failed because of an error in the plane."})
	rotations := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "fleet_rotations_total",
		Help: "Credential rotations: generations that were staged, and generations that were confirmed by their first use.",
	}, []string{"step"})

	m.credRotationsStaged, m.credRotationsConfirmed = rotations.WithLabelValues("staged"), rotations.WithLabelValues("confirmed")
	certificates := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "fleet_certificates_total", Help: "Requests for machine certificates, by result."}, []string{"result"})
	m.certificates.issued, m.certificates.refused = certificates.WithLabelValues("issued"), certificates.WithLabelValues("refused")
	m.requestsShed = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "fleet_requests_shed_total", Help: "Requests refused with 503 because too many were running."})
	m.requests = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "fleet_requests_total", Help: "Requests, by route and status."}, []string{"route", "status"})
	m.gateRefused = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "fleet_gate_refused_total", Help: "Requests with a missing or wrong gate token."})
	retiring := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "fleet_gate_retiring_uses_total", Help: "Uses of the retiring gate token, by authenticated machines and by unknown callers."}, []string{"caller"})
	m.retiringGateMachineUses, m.retiringGateUnknownUses = retiring.WithLabelValues("machine"), retiring.WithLabelValues("unknown")
	m.unknownRoute = m.requests.WithLabelValues("unknown", "404")

	m.refusalsByCode = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "fleet_refusals_total", Help: "Refused requests, by error code."}, []string{"code"})
	for _, code := range errorCodes {
		m.refusalsByCode.WithLabelValues(code)
	}

	skew := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "fleet_clock_skew_seconds", Help: "Clock difference between a machine and the plane, at each accepted check-in.",
		Buckets: []float64{0.1, 1, 10, 60, 600, 3600, 86400, 30 * 86400, 365 * 86400}}, []string{"way"})
	m.clockSkewAhead, m.clockSkewBehind = skew.WithLabelValues("ahead"), skew.WithLabelValues("behind")
	orders := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "fleet_orders_total", Help: "Orders that were submitted and claimed, and the states that machines reported."}, []string{"event"})
	m.orders = orderCounters{vec: orders, submitted: orders.WithLabelValues("submitted"), claimed: orders.WithLabelValues("claimed")}
	m.orders.stopRequests = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "fleet_order_stops_total", Help: "Accepted requests to stop a running order on a machine."})
	m.orders.emptyClaims = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "fleet_order_empty_claims_total", Help: "Claims that got neither an order nor a stop, for example because a batch held the order back."})
	m.registry.MustRegister(m.orders.stopRequests, m.orders.emptyClaims)
	for _, state := range []string{wire.OrderWaiting, wire.OrderRunning, wire.OrderDone, wire.OrderRefused, wire.OrderInterrupted} {
		orders.WithLabelValues(state)
	}

	uploads := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "fleet_log_uploads_total",
		Help: "Uploads of logs, by result: stored, ignored (no matching request for logs was open), or refused.",
	}, []string{"result"})

	m.logUploads.stored, m.logUploads.ignored, m.logUploads.refused = uploads.WithLabelValues(
		"stored"), uploads.WithLabelValues("ignored"), uploads.WithLabelValues("refused")
	m.registry.MustRegister(orders, uploads, &openOrdersCollector{st}, checkIns, m.checkInsFailed, rotations, certificates, &credRotationsCollector{st, p},
		&certExpiryCollector{st, certificateLifetime, now}, &machineStatsCollector{st, p, now},
		m.requestsShed, m.requests, m.refusalsByCode, skew, m.gateRefused, retiring,
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), &storeStatsCollector{st, now})
	return m
}

// storeStatsCollector collects the store's statistics. It reads them all at once, so that they are consistent.
type storeStatsCollector struct {
	store store.Store
	now   func() time.Time
}

var statGauges = []struct {
	desc  *prometheus.Desc
	value func(s store.Stats, now time.Time) float64
}{
	{prometheus.NewDesc("fleet_machines", "Machines.", nil, nil),
		func(s store.Stats, _ time.Time) float64 { return float64(s.Machines) }},
	{prometheus.NewDesc("fleet_tombstones", "Deleted machines whose credentials are still recognized.", nil, nil),
		func(s store.Stats, _ time.Time) float64 { return float64(s.Tombstones) }},
	{prometheus.NewDesc("fleet_store_bytes", "Size of the store.", nil, nil),
		func(s store.Stats, _ time.Time) float64 { return float64(s.SizeBytes) }},
	{prometheus.NewDesc("fleet_audit_entries", "Entries of the audit log.", nil, nil),
		func(s store.Stats, _ time.Time) float64 { return float64(s.AuditEntries) }},
	{prometheus.NewDesc("fleet_audit_bytes", "Size of the audit log.", nil, nil),
		func(s store.Stats, _ time.Time) float64 { return float64(s.AuditBytes) }},
	{prometheus.NewDesc("fleet_store_queue", "Operations waiting for a commit.", nil, nil),
		func(s store.Stats, _ time.Time) float64 { return float64(s.QueuedWrites) }},
	{prometheus.NewDesc("fleet_store_write_error", "1 if the last write failed.", nil, nil),
		func(s store.Stats, _ time.Time) float64 {
			if s.WriteError != "" {
				return 1
			}
			return 0
		}},
	{prometheus.NewDesc("fleet_store_flush_age_seconds", "Time since the store last wrote check-in timestamps to its file.", nil, nil),
		func(s store.Stats, now time.Time) float64 {
			if s.LastFlush.IsZero() {
				return 0
			}
			return now.Sub(s.LastFlush).Seconds()
		}},
}

func (*storeStatsCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, g := range statGauges {
		ch <- g.desc
	}
}

func (c *storeStatsCollector) Collect(ch chan<- prometheus.Metric) {
	s, now := c.store.Stats(), c.now()
	for _, g := range statGauges {
		ch <- prometheus.MustNewConstMetric(g.desc, prometheus.GaugeValue, g.value(s, now))
	}
}

// orderCounters counts how many orders were submitted and claimed, and how often machines reported
// each state of an order.
type orderCounters struct {
	vec                       *prometheus.CounterVec
	submitted, claimed        prometheus.Counter
	stopRequests, emptyClaims prometheus.Counter
}

func (c orderCounters) countReportedState(state string) { c.vec.WithLabelValues(state).Inc() }

// isReachable reports whether the store's counts can be believed. In an outage they are zero, so their series are omitted.
func isReachable(st store.Store) bool {
	ctx, cancel := context.WithTimeout(context.Background(), pingTimeout)
	defer cancel()
	return st.Ping(ctx) == nil
}

// openOrdersCollector collects metrics on unfinished orders.
type openOrdersCollector struct{ store store.Store }

var (
	openOrdersDesc = prometheus.NewDesc("fleet_orders",
		"Orders waiting for their machines, and orders that machines have claimed but not finished.", []string{"state"}, nil)
	orderBytesDesc = prometheus.NewDesc("fleet_order_bytes", "Total encrypted size of all unfinished orders.", nil, nil)
)

func (*openOrdersCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- openOrdersDesc
	ch <- orderBytesDesc
}

func (c *openOrdersCollector) Collect(ch chan<- prometheus.Metric) {
	if !isReachable(c.store) {
		return
	}
	n := c.store.CountUnfinishedOrders()
	ch <- prometheus.MustNewConstMetric(openOrdersDesc, prometheus.GaugeValue, float64(n.Waiting), wire.OrderWaiting)
	ch <- prometheus.MustNewConstMetric(openOrdersDesc, prometheus.GaugeValue, float64(n.Claimed), wire.OrderClaimed)
	ch <- prometheus.MustNewConstMetric(orderBytesDesc, prometheus.GaugeValue, float64(n.UnfinishedBytes))
}

// credRotationsCollector collects metrics on pending credential rotations. It reads all states at once, so that the numbers
// are consistent.
type credRotationsCollector struct {
	store  store.Store
	policy machine.Policy
}

var pendingRotationsDesc = prometheus.NewDesc("fleet_rotations_pending",
	"Machines that were asked to rotate and have not done so yet (requested), machines with a staged generation (staged), and machines in either state that keep checking in but do not finish the rotation (stuck).",
	[]string{"state"}, nil)

func (*credRotationsCollector) Describe(ch chan<- *prometheus.Desc) { ch <- pendingRotationsDesc }

func (c *credRotationsCollector) Collect(ch chan<- prometheus.Metric) {
	if !isReachable(c.store) {
		return
	}
	n := c.store.CountPendingRotations(c.policy)
	for state, count := range map[string]int{"requested": n.Requested, "staged": n.Staged, "stuck": n.Stuck} {
		ch <- prometheus.MustNewConstMetric(pendingRotationsDesc, prometheus.GaugeValue, float64(count), state)
	}
}

// registerRotation registers the metrics of a rotation engine. Register all engines before the first scrape.
func (m *metrics) registerRotation(e *rotation.Engine, now func() time.Time) {
	if m.settingRotations == nil {
		m.settingRotations = &settingRotationCollector{now: now}
		m.registry.MustRegister(m.settingRotations)
	}
	m.settingRotations.engines = append(m.settingRotations.engines, e)
}

// settingRotationCollector is a Prometheus collector that reports the progress of each rotation engine.
type settingRotationCollector struct {
	engines []*rotation.Engine
	now     func() time.Time
}

var (
	rotationStepDesc = prometheus.NewDesc("fleet_rotation_step",
		"1 for the current step of a shared setting's rotation, 0 for the others. The step is idle if no rotation is running.", []string{"kind", "step"}, nil)
	rotationStepAgeDesc = prometheus.NewDesc("fleet_rotation_step_age_seconds",
		"Time since the current step of the rotation began, or 0 if no rotation is running.", []string{"kind"}, nil)
	rotationAgeDesc = prometheus.NewDesc("fleet_rotation_age_seconds",
		"Time since the rotation began, or 0 if no rotation is running.", []string{"kind"}, nil)
	stragglersDesc = prometheus.NewDesc("fleet_rotation_stragglers",
		"Machines that have not presented the target version and are not excluded with --leave, or 0 if no rotation is running.", []string{"kind"}, nil)
	rotationVersionDesc = prometheus.NewDesc("fleet_rotation_version",
		"The version that machines should hold.", []string{"kind"}, nil)
)

func (*settingRotationCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{rotationStepDesc, rotationStepAgeDesc, rotationAgeDesc, stragglersDesc, rotationVersionDesc} {
		ch <- d
	}
}

func (c *settingRotationCollector) Collect(ch chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	for _, e := range c.engines {
		c.collectEngine(ctx, ch, e)
	}
}

func (c *settingRotationCollector) collectEngine(ctx context.Context, ch chan<- prometheus.Metric, e *rotation.Engine) {
	kind := e.SettingKind
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, append([]string{kind}, labels...)...)
	}

	s, err := e.Store.RotationState(ctx, kind)
	if err != nil {
		ch <- prometheus.NewInvalidMetric(rotationStepDesc, err)
		return
	}

	in, stepAge, age, behind := wire.RotationIdle, 0.0, 0.0, 0
	if s.Running() {
		in = s.Run.Step
		stepAge, age = c.now().Sub(s.Run.StepStartedAt).Seconds(), c.now().Sub(s.Run.StartedAt).Seconds()
		tally, err := e.Store.TallyMachinesByVersion(ctx, kind, s.HasTargetValue, s.Excluded())
		if err != nil {
			return
		}
		behind = tally.Behind
	}

	for _, step := range []string{wire.RotationIdle, wire.StepWiden, wire.StepRoll, wire.StepProve, wire.StepNarrow} {
		v := 0.0
		if step == in {
			v = 1
		}
		gauge(rotationStepDesc, v, step)
	}

	gauge(rotationStepAgeDesc, stepAge)
	gauge(rotationAgeDesc, age)
	gauge(stragglersDesc, float64(behind))
	gauge(rotationVersionDesc, float64(s.TargetVersion()))
}

// certExpiryCollector collects the remaining lifetimes of machine certificates. If all machines renew their certificates
// in time, no certificate has much less than half of its lifetime left.
type certExpiryCollector struct {
	store        store.Store
	certLifetime time.Duration
	now          func() time.Time
}

var (
	overdueCertsDesc = prometheus.NewDesc("fleet_machine_certificates_overdue",
		"Machines whose certificate is still valid, but has less than a third of --certificate-life and at most an hour left.", nil, nil)
	certRemainingDesc = prometheus.NewDesc("fleet_machine_certificate_remaining_seconds",
		"Machines that use mutual TLS, by the remaining lifetime of their latest certificate. An expired certificate has a remaining lifetime of 0.", nil, nil)
	expiryBounds = []time.Duration{0, 10 * time.Minute, 30 * time.Minute, time.Hour, 2 * time.Hour, 3 * time.Hour, 4 * time.Hour,
		6 * time.Hour, 8 * time.Hour, 12 * time.Hour, 24 * time.Hour, 48 * time.Hour}
)

func (*certExpiryCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- certRemainingDesc
	ch <- overdueCertsDesc
}

func (c *certExpiryCollector) Collect(ch chan<- prometheus.Metric) {
	overdue := min(time.Hour, c.certLifetime/3)
	n, err := c.store.CertificateLifetimes(c.now(), append(slices.Clone(expiryBounds), overdue))
	if err != nil {
		return
	}

	expired := n.CumulativeCounts[0]
	ch <- prometheus.MustNewConstMetric(overdueCertsDesc, prometheus.GaugeValue, float64(n.CumulativeCounts[len(expiryBounds)]-expired))
	buckets := make(map[float64]uint64, len(expiryBounds))
	for i, b := range expiryBounds {
		buckets[b.Seconds()] = n.CumulativeCounts[i]
	}
	ch <- prometheus.MustNewConstHistogram(certRemainingDesc, uint64(n.Machines), n.TotalSecondsLeft, buckets)
}

// routeCounters are the counters of a route, one for each status. The counter for
// status 200 exists from the start.
type routeCounters struct {
	ok    prometheus.Counter
	vec   *prometheus.CounterVec
	route string
}

func (m *metrics) countersFor(rt *Route) routeCounters {
	name := rt.Method + " " + rt.Path
	return routeCounters{m.requests.WithLabelValues(name, "200"), m.requests, name}
}

func (c routeCounters) counterForStatus(status int) prometheus.Counter {
	return c.vec.WithLabelValues(c.route, strconv.Itoa(status))
}

// observeClockSkew records the difference between a machine's clock and the plane's. It ignores check-ins that report no
// time.
func (m *metrics) observeClockSkew(machine, now time.Time) {
	if machine.IsZero() {
		return
	}
	if off := machine.Sub(now).Seconds(); off >= 0 {
		m.clockSkewAhead.Observe(off)
	} else {
		m.clockSkewBehind.Observe(-off)
	}
}
