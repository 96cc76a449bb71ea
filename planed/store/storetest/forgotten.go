package storetest

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

func startedOrderIsNeverHandedOutAgain(t *testing.T, f Fixture) { // R38
	r, b := startedRollout(t, f, 1, wire.Pacing{Parallel: 1})
	box := b[0]
	is := func(want string) {
		t.Helper()
		o := r.orders(store.OrderFilter{Machine: box.ID}, Owner)[0]
		if got := o.State + " " + o.Code; got != want {
			t.Fatalf("the order is %q, want %q", got, want)
		}
	}
	running := &wire.OrderReport{State: wire.OrderRunning}

	// The machine takes its report back, because it could not create the session.
	r.report(box, "up", running)
	r.report(box, "up", &wire.OrderReport{State: wire.OrderWaiting, Code: wire.CodeBusy, ClaimNumber: 1})
	is("waiting ")
	r.now = r.now.Add(time.Minute)
	r.gets(box, "up")

	r.report(box, "up", running)
	r.gets(box, "", "up")
	is("running ")
	f.Crash(t, r.s)
	r.s = f.Open(t)
	if offer := r.offer(box, order.Claim{MachineIdle: true}); offer.Order != nil {
		t.Fatal("the machine gets the order that it has forgotten")
	}
	is("interrupted forgotten")
	r.is(wire.BatchDone, "interrupted:1")

	// The claim may have been a delayed one.
	r.exits(box, "up", 0)
	is("done ")
	clean(t, r.s)
}

func repeatedBootCountShowsForgetfulDisk(t *testing.T, f Fixture) {
	r, b := startedRollout(t, f, 1, wire.Pacing{Parallel: 1})
	for _, c := range []struct {
		boot   string
		boots  int64
		forgot bool
	}{
		{"a", 1, false}, {"b", 2, false}, {"c", 2, true}, {"d", 3, false}, {"e", 0, false}, {"f", 0, false}, {"g", 4, false},
		{"g-of-old-agent", 0, false}, {"g", 4, false}, // a rollback and an update in one boot
		{"h", 0, false}, {"h.1", 4, true}, // a boot that has brought the old agent back
	} {
		if got := r.checksIn(b[0], c.boot, wire.CheckBody{BootCount: c.boots}).DiskForgot; got != c.forgot {
			t.Errorf("boot %s with the number %d: forgot is %t", c.boot, c.boots, got)
		}
	}
}
