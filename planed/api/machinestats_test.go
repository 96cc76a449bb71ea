package api

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/planed/machine"
)

func TestMetricsCountMachinesByPresenceStateAndBlocker(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second}) // its two machines never check in
	report := func(machines int, body string) {
		for range machines {
			id, key := w.admit("owner")
			if rec := w.checkIn(id, key, "instance=a; seq=1", body); rec.Code != http.StatusOK {
				t.Fatalf("checkIn: got status %v, body %v; want status 200", rec.Code, rec.Body)
			}
		}
	}
	const ready = `{"readiness":{"blockers":[]}}`
	report(1, ready)
	report(3, `{"lifecycle":{"state":"stopping"}}`)
	w.clock.Advance(time.Hour)
	report(5, ready)
	report(4, `{"readiness":{"blockers":[{"code":"disk_floor","severity":"block"}]}}`)
	var rare []string
	for i := range maxBlockerSeries {
		rare = append(rare, fmt.Sprintf(`{"code":"acme.rare%d","severity":"warn"}`, i))
	}
	report(1, `{"readiness":{"blockers":[`+strings.Join(rare, ",")+`]}}`)

	out := w.metrics()
	for _, want := range []string{
		`presence{presence="never"} 2`, `presence{presence="absent"} 4`, `presence{presence="present"} 10`,
		`state{state="silent"} 1`, `state{state="stopped"} 3`, `state{state="blocked"} 4`, `state{state="accepting"} 6`,
		`state{state="clone_suspected"} 0`, `blocker{code="disk_floor"} 4`,
	} {
		if !strings.Contains(out, "\nfleet_machines_by_"+want+"\n") {
			t.Errorf("the metrics lack fleet_machines_by_%s", want)
		}
	}
	if n := strings.Count(out, "\nfleet_machines_by_blocker{"); n != maxBlockerSeries {
		t.Errorf("%d series of blockers, want %d", n, maxBlockerSeries)
	}
}
