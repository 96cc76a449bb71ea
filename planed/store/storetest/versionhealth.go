package storetest

import (
	"slices"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/planed/store"
)

func unhealthyVersionStopsSpreading(t *testing.T, f Fixture) { // R53
	r := newRollout(t, f, 5, wire.Pacing{})
	first, late, named, unexplained, frozen := r.boxes[0], r.boxes[1], r.boxes[2], r.boxes[3], r.boxes[4]
	mark := version("till", 2)
	sub := &wire.BatchSubmission{BatchID: "till2", Size: len(r.boxes), About: &wire.BatchAbout{Kind: wire.KindRelease, All: true, Release: &mark}}
	for _, b := range r.boxes {
		o := orderFor(b, sub.BatchID)
		o.InTurn = true
		if b != unexplained {
			o.ReleaseBasis = &wire.OrderBasis{Urgent: b == named}
		}
		sub.Orders = append(sub.Orders, o)
	}

	if _, err := r.s.SubmitBatch(t.Context(), sub, Owner, r.now); err != nil {
		t.Fatal(err)
	}

	for _, b := range []*Box{first, unexplained} {
		r.gets(b, "till2")
		r.report(b, "till2", &wire.OrderReport{State: wire.OrderDone, ExitCode: new(0), Releases: []wire.MachineRelease{{ReleaseMark: mark, Unhealthy: true}}})
	}

	f.Crash(t, r.s)
	r.s = f.Open(t)
	r.waits(late, "till2", wire.OrderWaitsHealth)
	r.gets(late, "")
	if o, err := r.s.CancelOrder(t.Context(), frozen.ID, "till2", wire.OrderOutdated, Owner, r.now); err != nil || o.Code != wire.OrderOutdated {
		t.Errorf("the cancellation gives %+v, %v", o, err)
	}

	r.installs(named, "till2", mark)
	r.gets(late, "till2")
}

func healthHoldOutlastsFixOfFailingMachine(t *testing.T, f Fixture) { // R53
	r := newRollout(t, f, 3, wire.Pacing{})
	sick, late, named := r.boxes[0], r.boxes[1], r.boxes[2]
	mark, fix := version("till", 2), version("till", 3)
	sub := &wire.BatchSubmission{BatchID: "till2", Size: len(r.boxes), About: &wire.BatchAbout{Kind: wire.KindRelease, All: true, Release: &mark}}
	for _, b := range r.boxes {
		o := orderFor(b, sub.BatchID)
		o.InTurn = true
		o.ReleaseBasis = &wire.OrderBasis{Urgent: b == named}
		sub.Orders = append(sub.Orders, o)
	}
	if _, err := r.s.SubmitBatch(t.Context(), sub, Owner, r.now); err != nil {
		t.Fatal(err)
	}
	r.gets(sick, "till2")
	r.report(sick, "till2", &wire.OrderReport{State: wire.OrderDone, ExitCode: new(0), Releases: []wire.MachineRelease{{ReleaseMark: mark, Unhealthy: true}}})
	r.handOut("till3", wire.BatchAbout{Release: &fix}, Owner, sick)
	r.installs(sick, "till3", fix)
	f.Crash(t, r.s)
	r.s = f.Open(t)
	r.waits(late, "till2", wire.OrderWaitsHealth)
	r.gets(late, "")

	r.installs(named, "till2", mark)
	r.handOut("till3b", wire.BatchAbout{Release: &fix}, Owner, named)
	r.installs(named, "till3b", fix)
	r.gets(late, "till2")
}

func healthHoldOutlastsRemovalOfFailingMachine(t *testing.T, f Fixture) { // R53
	r := newRollout(t, f, 3, wire.Pacing{})
	late := r.boxes[2]
	removals := []store.MachineChange{{Label: &store.LabelChange{Set: map[string]string{naming.ReplacedByLabel: "spare"}}}, {Delete: true}}
	for i, removal := range removals {
		sick, id := r.boxes[i], []string{"till", "menu"}[i]
		mark := version(id, 2)
		sub := &wire.BatchSubmission{BatchID: id, Size: 2, About: &wire.BatchAbout{Kind: wire.KindRelease, All: true, Release: &mark}}
		for _, b := range []*Box{sick, late} {
			o := orderFor(b, id)
			o.InTurn = true
			o.ReleaseBasis = &wire.OrderBasis{}
			sub.Orders = append(sub.Orders, o)
		}

		if _, err := r.s.SubmitBatch(t.Context(), sub, Owner, r.now); err != nil {
			t.Fatal(err)
		}

		r.gets(sick, id)
		r.report(sick, id, &wire.OrderReport{State: wire.OrderDone, ExitCode: new(0), Releases: []wire.MachineRelease{{ReleaseMark: mark, Unhealthy: true}}})
		removal.By, removal.At = Owner, r.now
		if _, err := r.s.EditMachine(t.Context(), sick.ID, removal); err != nil {
			t.Fatal(err)
		}

		r.waits(late, id, wire.OrderWaitsHealth)
		if found, err := r.s.Releases(t.Context(), Owner, r.now); err != nil || !slices.Equal(found.LeftFailing[id], []int64{mark.Number}) {
			t.Errorf("the report should list %s as left while failing, but has %v, %v", mark, found.LeftFailing, err)
		}

		if _, err := r.s.CancelOrder(t.Context(), late.ID, id, wire.OrderOutdated, Owner, r.now); err != nil {
			t.Fatal(err)
		}
	}
}
