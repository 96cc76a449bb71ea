package storetest

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/store"
)

func rollbackHoldsOlderOrders(t *testing.T, f Fixture) {
	r := newRollout(t, f, 6, wire.Pacing{})
	plain, claimed, repair, removal, uninstall, later := r.boxes[0], r.boxes[1], r.boxes[2], r.boxes[3], r.boxes[4], r.boxes[5]
	r.single(plain, "plain", Owner, nil)
	r.single(claimed, "claimed", Owner, nil)
	r.gets(claimed, "claimed")
	r.single(repair, "repair", Owner, func(o *wire.OrderSubmission) { o.Repair = true })

	for kind, b := range map[string]*Box{wire.KindSigners: removal, wire.KindUpkeep: uninstall} {
		batch := &wire.BatchSubmission{BatchID: kind, Size: 1, About: &wire.BatchAbout{Kind: kind}, Orders: []wire.OrderSubmission{orderFor(b, kind)}}
		if _, err := r.s.SubmitBatch(t.Context(), batch, Owner, r.now); err != nil {
			t.Fatal(err)
		}
	}

	note := func(want bool) {
		t.Helper()
		if noted, err := r.s.RecordRollback(t.Context(), store.RollbackEvidence{LostEntrySeq: 99}, r.now); noted != want || err != nil {
			t.Fatalf("the evidence counts as new: %v (%v), want %v", noted, err, want)
		}
	}

	note(true)
	r.single(later, "later", Owner, nil)
	note(false)
	f.Crash(t, r.s)
	r.s = f.Open(t)

	r.waits(plain, "plain", wire.OrderWaitsRollback)
	for b, want := range map[*Box]string{plain: "", claimed: "", repair: "repair", removal: wire.KindSigners, uninstall: "", later: "later"} {
		r.gets(b, want)
	}

	timeline, err := r.s.Timeline(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	if _, err := r.s.ResolveRollback(t.Context(), timeline.EpochMilli, "local:restore", r.now); err != nil {
		t.Fatal(err)
	}

	note(false)
	for b, want := range map[*Box]string{plain: wire.OrderPlaneRestored, claimed: wire.OrderPlaneRestored, repair: "", later: ""} {
		if o := r.orders(store.OrderFilter{Machine: b.ID}, Owner)[0]; o.Code != want {
			t.Errorf("after the recovery, order %s has the code %q, want %q", o.ID, o.Code, want)
		}
	}

	if timeline, err := r.s.Timeline(t.Context()); timeline.UnresolvedRollback != nil || err != nil {
		t.Errorf("the rollback is still unresolved: %+v, %v", timeline.UnresolvedRollback, err)
	}

	r.unresolved(wire.KindUpkeep, "claimed", "plain")
	notRun := &wire.OrderReport{State: wire.OrderRefused, Code: wire.OrderNotRun}
	r.report(plain, "plain", notRun)
	r.unresolved(wire.KindUpkeep, "claimed", "plain")
	r.dismisses(wire.Dismissal{All: true}, Owner, 3)
	r.report(uninstall, wire.KindUpkeep, notRun)
	r.unresolved()
	clean(t, r.s)
}
