package api

import (
	"context"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// pinged is a store that counts pings and can simulate an unreachable database.
type pinged struct {
	store.Store
	err   error
	pings atomic.Int64
}

func (p *pinged) Ping(context.Context) error { p.pings.Add(1); return p.err }

func (p *pinged) MachineStats(context.Context, store.Selection, string) (store.MachineStats, error) {
	return store.MachineStats{}, p.err
}

func TestHealthFollowsDatabase(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	db, config := &pinged{Store: w.store}, w.api.Config
	config.Store = db
	a := New(config)
	w.h = a.Handler()

	for i, step := range []struct {
		err    error
		status int
		metric string
	}{{nil, 200, "1"}, {store.ErrStorage, 503, "0"}, {nil, 200, "1"}} {
		db.err = step.err
		w.clock.Advance(pingInterval)
		for range 3 {
			if rec := w.do("GET", wire.PathHealthz, "", ""); rec.Code != step.status || db.pings.Load() != int64(i+1) {
				t.Fatalf("step %d: status %d after %d pings", i, rec.Code, db.pings.Load())
			}
		}

		rec := httptest.NewRecorder()
		a.MetricsAndPprofHandler().ServeHTTP(rec, httptest.NewRequest("GET", "/metrics", nil))
		if !strings.Contains(rec.Body.String(), "\nfleet_healthy "+step.metric) {
			t.Errorf("step %d: want fleet_healthy %s, got %.300s", i, step.metric, rec.Body)
		}

		metrics, isDown := rec.Body.String(), step.err != nil
		if got := strings.Contains(metrics, `fleet_problems{kind="database_unavailable",severity="critical"} 1`); got != isDown {
			t.Errorf("step %d: reports database_unavailable: got %v, want %v", i, got, isDown)
		}
		for _, series := range []string{`fleet_problems{kind="silent"`, "\nfleet_orders{", "\nfleet_rotations_pending{"} {
			if got := strings.Contains(metrics, series); got == isDown {
				t.Errorf("step %d: reports %q: got %v, want %v", i, series, got, !isDown)
			}
		}
		db.pings.Store(int64(i + 1)) // a scrape pings too
	}
}
