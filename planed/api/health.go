package api

import (
	"context"
	"net/http"
	"net/http/pprof"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"fleet.example/fleet/core/protocol/wire"
)

const (
	// pingInterval is how long the result of a database ping is cached. Anybody can request /healthz, so the
	// handler must not query the database every time.
	pingInterval = time.Second
	pingTimeout  = 2 * time.Second
)

var (
	errDraining    = &httpError{http.StatusServiceUnavailable, wire.ErrorDetail{Code: wire.CodeBusy, Message: "this planed is stopping"}}
	errCertExpired = &httpError{http.StatusServiceUnavailable, wire.ErrorDetail{Code: wire.CodeBusy, Message: "the certificate of this planed has expired"}}
	errNoDatabase  = &httpError{http.StatusServiceUnavailable, wire.ErrorDetail{Code: wire.CodeBusy, Message: "this planed cannot write to its database"}}
)

// health decides whether a load balancer should send requests to this process. An overloaded process still
// reports itself as healthy, because otherwise the other replicas would get even more requests.
type health struct {
	draining atomic.Bool

	mu         sync.Mutex // held during a ping
	pingedAt   time.Time
	pingFailed bool
}

// StartFailingHealthz makes /healthz fail from now on. All other routes keep working.
func (a *API) StartFailingHealthz() { a.healthState.draining.Store(true) }

// checkReadyToServe returns nil if this process can serve requests. Otherwise, the error gives the reason.
func (a *API) checkReadyToServe() error {
	if a.healthState.draining.Load() {
		return errDraining
	}
	if a.ExpiryWatch.IsChainExpired(a.Now()) {
		return errCertExpired
	}
	return a.checkDatabase()
}

// checkDatabase returns nil if this process can use its store.
func (a *API) checkDatabase() error {
	if a.Replica != nil && !a.Replica.Ready() {
		return errReplicaCutOff
	}

	h := &a.healthState
	h.mu.Lock()
	defer h.mu.Unlock()

	if a.Now().Sub(h.pingedAt).Abs() >= pingInterval {
		// Do not use the request's context. The result is cached, so a client that disconnects would make the
		// health check fail for all other clients.
		ctx, cancel := context.WithTimeout(context.Background(), pingTimeout)
		defer cancel()
		h.pingFailed = a.Store.Ping(ctx) != nil
		h.pingedAt = a.Now()
	}

	if h.pingFailed {
		return errNoDatabase
	}

	return nil
}

func (a *API) healthz(c *call) error {
	if err := a.checkReadyToServe(); err != nil {
		return err
	}
	c.w.Header()["Content-Type"] = []string{"text/plain; charset=utf-8"}
	c.w.Write([]byte("ok\n"))
	return nil
}

// MetricsAndPprofHandler serves /metrics and the profiles below /debug/pprof/.
func (a *API) MetricsAndPprofHandler() http.Handler {
	mux := a.MetricsWithoutProfiles()
	mux.HandleFunc("GET /debug/pprof/{name}", serveProfile)
	return mux
}

// MetricsWithoutProfiles serves only /metrics. It is for a listener that other hosts can reach.
func (a *API) MetricsWithoutProfiles() *http.ServeMux {
	own := prometheus.NewRegistry()
	own.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "fleet_healthy", Help: "1 if /healthz succeeds."}, func() float64 {
		if a.checkReadyToServe() != nil {
			return 0
		}
		return 1
	}))

	mux := http.NewServeMux()
	// While the database is unreachable, still serve the metrics that do not need it.
	mux.Handle("GET /metrics", promhttp.HandlerFor(prometheus.Gatherers{own, a.metrics.registry},
		promhttp.HandlerOpts{MaxRequestsInFlight: 4, Timeout: 10 * time.Second, ErrorHandling: promhttp.ContinueOnError}))
	return mux
}

// serveProfile serves only profiles that consist of function names and counts. It refuses full stack traces
// (debug=2), because they show argument values and every user on the host can reach this listener.
func serveProfile(w http.ResponseWriter, r *http.Request) {
	switch name, debug := r.PathValue("name"), r.FormValue("debug"); {
	case debug != "" && debug != "0" && debug != "1":
		http.Error(w, "debug must be 0 or 1", http.StatusBadRequest)
	case name == "profile":
		pprof.Profile(w, r)
	default:
		pprof.Handler(name).ServeHTTP(w, r)
	}
}
