package api

import (
	"encoding/json"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

// The outage is longer than the silence after which a machine counts as absent. A machine that was present before the
// outage must still be present after the restart.
func TestOutageKeepsPresence(t *testing.T) { // R9, R19
	policy := machine.Policy{ConfiguredInterval: 30 * time.Second}
	w := newWorld(t, policy)
	silent, silentKey := w.admit("owner")
	expect := func(when, id, presence, lifecycle string) {
		t.Helper()
		var m wire.Machine
		must(t, json.Unmarshal(w.do("GET", wire.PathMachines+"/"+id, w.creds["owner"], "").Body.Bytes(), &m))
		if m.Presence != presence || m.Lifecycle.State != lifecycle {
			t.Errorf("%s, a machine is %s and %s, want %s and %s", when, m.Presence, m.Lifecycle.State, presence, lifecycle)
		}
	}
	running := `{"lifecycle":{"state":"running"}}`
	w.checkIn(silent, silentKey, "instance=b; seq=1", running)
	w.clock.Advance(policy.AbsenceTimeout() + time.Second)
	w.checkIn(w.id, w.key, "instance=a; seq=1", running)
	expect("before the outage", w.id, wire.Present, wire.LifecycleRunning)
	expect("before the outage", silent, wire.Absent, wire.LifecycleUnknown) // R12

	must(t, w.store.Close())
	w.clock.Advance(time.Hour)
	w.start(policy)
	expect("after the outage", w.id, wire.Present, wire.LifecycleRunning)
	expect("after the outage", silent, wire.Absent, wire.LifecycleUnknown)

	w.clock.Advance(policy.AbsenceTimeout() + time.Second)
	expect("long after the outage", w.id, wire.Absent, wire.LifecycleUnknown)
}
