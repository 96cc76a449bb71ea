package server

import (
	"context"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"golang.org/x/net/netutil"
)

// maxMonitorConnections limits each listener of ServeMonitoring.
const maxMonitorConnections = 32

// refusalReasons has the label of each status that counts as a refusal. A missing object is none, because clients poll for output.
var refusalReasons = map[int]string{
	http.StatusInsufficientStorage: "full",
	http.StatusServiceUnavailable:  "busy",
	http.StatusTooManyRequests:     "busy",
	http.StatusUnauthorized:        "denied",
	http.StatusForbidden:           "denied",
	http.StatusInternalServerError: "error",
}

func newRefusalCounter() *prometheus.CounterVec {
	counter := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "fleet_depot_refusals_total",
		Help: "Requests refused because the depot or a key's share is full, a limit is reached, access is denied, or an error occurred.",
	}, []string{"reason"})
	for _, reason := range refusalReasons {
		counter.WithLabelValues(reason)
	}
	return counter
}

func (s *Server) countRefusal(status int) {
	if reason, counts := refusalReasons[status]; counts {
		s.refusals.WithLabelValues(reason).Inc()
	}
}

// gauges is a Prometheus collector. No metric names a machine, a key or a team.
type gauges struct{ server *Server }

func (g gauges) Describe(chan<- *prometheus.Desc) {} // an unchecked collector, because a hung depot omits most metrics

func (g gauges) Collect(ch chan<- prometheus.Metric) {
	report := func(name, help string, value int64) {
		desc := prometheus.NewDesc("fleet_depot_"+name, help, nil, nil)
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value))
	}
	oneIf := map[bool]int64{true: 1}

	s := g.server
	state, responds := s.awaitSnapshot(context.Background())
	report("healthy", "1 if /healthz succeeds.", oneIf[responds && state.fault == nil])
	report("connections", "Open connections, without waiting machines.", int64(s.openConns.Load()))
	report("connections_limit", "The maximum number of connections.", maxConnections)
	if !responds {
		return
	}

	report("used_bytes", "The size of all stored objects.", state.usedBytes)
	report("limit_bytes", "The capacity: --max-gib, or less if the disk has no room for that.", state.limitBytes)
	report("disk_free_bytes", "Free space on the depot's disk.", state.diskFreeBytes)
	report("nearly_full", "1 if the depot is 75% full, or its disk is low on space or inodes.", oneIf[state.space.IsNearlyFull()])
	report("relay_streams", "Streams that are relayed or wait for their peer. A relayed connection has two.", int64(state.relayStreams))
	report("waiting_machines", "Machines that keep a connection open to learn of new orders.", int64(state.waitingMachines))
	report("waiting_machines_limit", "The maximum number of waiting machines.", int64(s.bells.limits.total))
}

// ServeMonitoring serves /healthz without TLS until the context ends, and /metrics too if withMetrics is set.
func (s *Server) ServeMonitoring(ctx context.Context, listener net.Listener, withMetrics bool) {
	mux := http.NewServeMux()
	mux.Handle("GET /healthz", s.withErrorResponse(s.serveHealth))
	if withMetrics {
		registry := prometheus.NewRegistry()
		registry.MustRegister(gauges{s}, s.refusals, collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
		mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	}

	server := &http.Server{Handler: mux, ReadTimeout: 10 * time.Second, WriteTimeout: 20 * time.Second, MaxHeaderBytes: 8 << 10}
	defer context.AfterFunc(ctx, func() { server.Close() })()

	if err := server.Serve(netutil.LimitListener(listener, maxMonitorConnections)); ctx.Err() == nil {
		s.log.Warn("cannot serve health checks", "error", err)
	}
}
