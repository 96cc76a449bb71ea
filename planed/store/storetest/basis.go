package storetest

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/store"
)

func changedMachineDoesNotGetOrder(t *testing.T, f Fixture) { // R53
	r := newRollout(t, f, 6, wire.Pacing{})
	frozen, moved, renamed, unselected, unexplained := r.boxes[0], r.boxes[1], r.boxes[2], r.boxes[3], r.boxes[4]
	early := r.boxes[5] // is relabeled before the orders arrive

	edit := func(b *Box, change store.MachineChange) {
		change.By = Owner
		change.At = r.now
		if _, err := r.s.EditMachine(t.Context(), b.ID, change); err != nil {
			t.Fatal(err)
		}
	}

	label := func(b *Box, key, value string) {
		edit(b, store.MachineChange{Label: &store.LabelChange{Set: map[string]string{key: value}}})
	}
	label(moved, "customer", "a")
	edit(renamed, store.MachineChange{NewName: new("till-1")})
	bases := map[*Box]*wire.OrderBasis{frozen: {}, moved: {EachEntryName: "customer=a"}, renamed: {EachEntryName: "till-1"}, unselected: {}, early: {}}
	mark := version("till", 2)
	about := &wire.BatchAbout{Kind: wire.KindRelease, LabelSelector: "role=kiosk", Release: &mark}
	about.Ring = &wire.ReleaseRing{Scopes: []wire.ReleaseScope{{LabelSelector: about.LabelSelector}}}

	sub := &wire.BatchSubmission{BatchID: "till2", Size: len(r.boxes), About: about}
	for _, b := range r.boxes {
		label(b, "role", "kiosk")
		o := orderFor(b, sub.BatchID)
		o.InTurn = true
		o.ReleaseBasis = bases[b]
		sub.Orders = append(sub.Orders, o)
	}

	label(early, "role", "office")
	if _, err := r.s.SubmitBatch(t.Context(), sub, Owner, r.now); err != nil {
		t.Fatal(err)
	}

	label(frozen, "fleet.freeze", "till")
	label(unexplained, "fleet.freeze", "till")
	label(moved, "customer", "b")
	label(unselected, "role", "office")
	edit(renamed, store.MachineChange{NewName: new("till-2")})
	for b := range bases {
		r.waits(b, "till2", wire.OrderOutdated)
		r.gets(b, "")
	}
	r.gets(unexplained, "till2")
	label(moved, "customer", "a")
	r.gets(moved, "till2")
}
