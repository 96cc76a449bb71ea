package api

import (
	"net/http"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestLabelChoosesInterval(t *testing.T) { // R9
	w := newWorld(t, thirtySeconds)
	s := newShortSender(w)
	for _, step := range []struct {
		change string
		status int
		want   float64
	}{
		{`{"set":{"interval":"5m"}}`, http.StatusOK, 30},
		{`{"set":{"fleet.interval":"10m"}}`, http.StatusOK, 600},
		{`{"set":{"fleet.interval":"90s"}}`, http.StatusBadRequest, 600},
		{`{"remove":["fleet.interval"]}`, http.StatusOK, 30},
	} {
		if rec := w.do("POST", wire.PathMachines+"/"+w.id+"/labels", w.creds["owner"], step.change); rec.Code != step.status {
			t.Fatalf("%s: status %d: %s", step.change, rec.Code, rec.Body)
		}
		if s.short(running).Code == http.StatusResetContent {
			s.full()
		}
		a, err := wire.ParseShortCheckInAnswer(s.short(running).Header().Get(wire.HeaderCheckIn), w.id)
		if shown := s.machine().IntervalS; err != nil || a.IntervalS != step.want || shown != step.want {
			t.Errorf("%s: the machine is told %g s, and people see %g s, want %g s: %v", step.change, a.IntervalS, shown, step.want, err)
		}
	}
}
