package api

import (
	"encoding/json"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/logtext"
	"fleet.example/fleet/planed/machine"
)

func TestBadUploadsLeaveRequestOpen(t *testing.T) { // R16, R18
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	at := wire.PathMachines + "/" + w.id
	w.do("POST", at+"/requests", w.creds["token:logs"], `{"kind":"logs","lines":7}`)
	good, _ := logtext.CompressTail([]byte("2026-01-02T03:04:05.000Z cannot reach 192.0.2.1:443\n"))
	full, _ := logtext.CompressTail([]byte(strings.Repeat("\n", wire.MaxLogBytes)))

	const request = "2026-01-02T03:04:05Z"
	for i, c := range []struct {
		request, body string
		status        int
		words         string
	}{
		{"yesterday", string(good), 400, "must be a time"},
		{request, "this is not gzip", 400, "cannot decompress"},
		{request, string(good[:len(good)-4]), 400, "cannot decompress"},
		{request, string(full) + string(full), 400, "too long"},
		{request, strings.Repeat("x", wire.MaxLogBytes+1), 413, "too large"},
		{request, string(good), 200, `"stored":true`},
		{request, string(full), 200, `"stored":false`},
	} {
		if rec := w.do("POST", wire.PathLogUpload+"?request="+c.request, w.creds["machine"], c.body); rec.Code != c.status ||
			!strings.Contains(rec.Body.String(), c.words) {
			t.Errorf("upload %d: %d %s", i, rec.Code, rec.Body)
		}
	}

	var log wire.Log
	must(t, json.Unmarshal(w.do("GET", at+"/log", w.creds["owner"], "").Body.Bytes(), &log))
	if log.Text != "2026-01-02T03:04:05.000Z cannot reach [address]\n" {
		t.Errorf(`log = %+v, want log.Text = "2026-01-02T03:04:05.000Z cannot reach [address]\n"`, log)
	}

	rec := httptest.NewRecorder()
	w.api.MetricsAndPprofHandler().ServeHTTP(rec, httptest.NewRequest("GET", "/metrics", nil))
	for _, want := range []string{`"stored"} 1`, `"ignored"} 1`, `"refused"} 4`} {
		if !strings.Contains(rec.Body.String(), "fleet_log_uploads_total{result="+want) {
			t.Errorf("the metrics lack %s", want)
		}
	}
}

func TestNewRunIsNotReadyBeforeItsProbes(t *testing.T) { // R15
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	for _, c := range [][3]string{
		{"instance=a; seq=1", `{"readiness":{}}`, wire.Ready},
		{"instance=b; seq=1", `{}`, wire.ReadinessUnknown},
		{"instance=b; seq=2", `{"own":["draining"]}`, wire.ReadinessUnknown},
		{"instance=b; seq=3", `{"readiness":{}}`, wire.Ready},
		{"instance=c; seq=1", `{"readiness":{}}`, wire.Ready},
	} {
		w.checkIn(w.id, w.key, c[0], c[1])
		if m := w.api.machineView(w.row(w.id)); m.Readiness.State != c[2] || m.Accepting != (c[2] == wire.Ready) {
			t.Errorf("%s: %s, accepting %t", c[0], m.Readiness.State, m.Accepting)
		}
	}
}
