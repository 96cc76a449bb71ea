package depotwatch

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func TestProxyThatForbidsDepotIsAWarning(t *testing.T) {
	const depotURL = "https://depot.invalid:8444"
	through := func(status int) error {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		defer server.Close()
		writer := depot.NewSlotWriter(&wire.DepotGrant{URL: depotURL}, depot.Route{Proxy: proxy.Setting{URL: secret.FromString(server.URL)}})
		defer writer.Close()
		return writer.Put(t.Context(), depot.Object{Slot: depot.RandomSlot(), Stream: depot.StreamOutput}, []byte("x"))
	}

	var changed bool
	w := &Watcher{OnWarningChange: func() { changed = true }}
	w.Init()

	for i, step := range []struct {
		err            error
		changed, warns bool
	}{
		{through(http.StatusServiceUnavailable), false, false},
		{through(http.StatusForbidden), true, true},
		{through(http.StatusForbidden), false, true},
		{depot.ErrUnreachable, false, true},
		{nil, true, false},
	} {
		changed = false
		w.RecordResult(depot.Location{URL: depotURL}, step.err)
		b := w.Warning()
		if changed != step.changed || (b != nil) != step.warns {
			t.Fatalf("step %d: after %v, changed is %t, with %+v", i, step.err, changed, b)
		}
		if b != nil && (!strings.Contains(b.Detail, "8444") || strings.Contains(b.Detail+b.Remedy, "depot.invalid")) {
			t.Errorf("want only the depot's port, got %+v", b)
		}
	}
}

// machine is a watcher whose first transfer has just failed.
type machine struct {
	Watcher
	probes, changes atomic.Int32
}

func failingFor(t *testing.T, depotDown, planeDown time.Duration) *machine {
	began := time.Now()
	m := new(machine)
	m.OnWarningChange = func() { m.changes.Add(1) }
	m.CheckInAcceptedSince = func(since time.Time) bool {
		last := time.Since(began).Truncate(30 * time.Second)
		return last >= planeDown && began.Add(last).After(since)
	}

	m.Probe = func(context.Context, depot.Location) error {
		m.probes.Add(1)
		if time.Since(began) < depotDown {
			return depot.ErrUnreachable
		}
		return nil
	}

	m.Init()
	go m.Run(t.Context())
	m.RecordResult(depot.Location{}, depot.ErrUnreachable)
	return m
}

func TestWarningBeginsAndEndsByItself(t *testing.T) { // R45
	const month = 30 * 24 * time.Hour
	for name, c := range map[string]struct {
		depotDown, planeDown, after time.Duration
		changes, mostProbes         int32
	}{
		"depot restart":             {55 * time.Second, 0, time.Hour, 0, 2},
		"offline machine":           {time.Hour, time.Hour, 2 * time.Hour, 0, 1},
		"depot starts after plane":  {time.Hour + 10*time.Second, time.Hour, 2 * time.Hour, 0, 2},
		"firewall":                  {month, 0, 61 * time.Second, 1, 2},
		"firewall for a month":      {2 * month, 0, month, 1, 220},
		"firewall fixed in an hour": {time.Hour, 0, 76 * time.Minute, 2, 25},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := failingFor(t, c.depotDown, c.planeDown)
			time.Sleep(c.after)
			if m.changes.Load() != c.changes || m.probes.Load() > c.mostProbes {
				t.Errorf("%s: the warning changed %d times, with %d probes; want %d, with at most %d",
					name, m.changes.Load(), m.probes.Load(), c.changes, c.mostProbes)
			}
		})
	}
}

func TestNewWorkSkipsTheDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := failingFor(t, 24*time.Hour, 0)
		time.Sleep(24 * time.Hour)
		m.SetDepotAndReprobe(depot.Location{})
		time.Sleep(time.Minute)
		if m.changes.Load() != 2 {
			t.Errorf("the warning is %v after %d changes", m.Warning(), m.changes.Load())
		}
	})
}

func TestFormerDepotCausesNoWarning(t *testing.T) {
	for failing, wantWarning := range map[string]bool{"https://former.invalid": false, "https://current.invalid": true} {
		synctest.Test(t, func(t *testing.T) {
			m := failingFor(t, 24*time.Hour, 0)
			current := depot.Location{URL: "https://current.invalid"}
			m.SetDepotAndReprobe(current)
			m.RecordResult(current, nil)
			m.RecordResult(depot.Location{URL: failing}, depot.ErrUnreachable)
			time.Sleep(time.Hour)
			if got := m.Warning(); (got != nil) != wantWarning {
				t.Errorf("after a failure at %s, the warning is %v", failing, got)
			}
		})
	}
}
