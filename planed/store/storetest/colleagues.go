package storetest

import (
	"errors"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

func colleagueAddsRoundOnOwnRights(t *testing.T, f Fixture) { // R52
	r := newRollout(t, f, 2, wire.Pacing{})
	ctx := t.Context()
	ola := authorOf(t, r.s, join(t, r.s, "ola", wire.RoleOperator, "SHA256:o"))
	mo := authorOf(t, r.s, join(t, r.s, "mo", wire.RoleMember, "SHA256:m"))
	job := authorOf(t, r.s, tokenOf(t, r.s, mo))

	submit := func(by machine.Requester, submitter string, round int) error {
		sub := &wire.BatchSubmission{BatchID: "up", OriginalSubmitter: submitter, Size: 2, RetryRound: round}
		for _, b := range r.boxes {
			sub.Orders = append(sub.Orders, orderFor(b, roundID(round)))
		}
		results, err := r.s.SubmitBatch(ctx, sub, by, Base)
		for _, result := range results {
			err = errors.Join(err, result.Err)
		}
		return err
	}

	lock := func(person string) int {
		did, err := r.s.ChangePerson(ctx, change(store.PersonChange{Lock: true}, person))
		if err != nil {
			t.Fatal(err)
		}
		return did.CancelledOrders
	}

	if err := submit(job, "", 0); err != nil {
		t.Fatal(err)
	}
	if err := submit(mo, "ola", 1); !errors.Is(err, order.ErrNotYours) {
		t.Errorf("a member adds to another person's batch: %v", err)
	}
	if err := submit(ola, "dana", 0); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("an operator starts a batch in another person's name: %v", err)
	}

	if _, err := r.s.CancelBatch(ctx, "mo", "up", ola, Base); err != nil {
		t.Fatal(err)
	}
	if err := submit(ola, "mo", 1); err != nil {
		t.Fatal(err)
	}
	if b, err := r.s.Batch(ctx, "mo", "up", mo, Base); err != nil || b.By() != "token:ci" || b.Round != 1 || b.Counts.All != 2 {
		t.Errorf("the batch is %+v: %v", b, err)
	}

	for name, want := range map[string]int{"ci": 2, "ola": 2, "mo": 4, "dana": 0} {
		if got := len(r.orders(store.OrderFilter{Submitter: name}, Owner)); got != want {
			t.Errorf("%s has %d orders, want %d", name, got, want)
		}
	}

	if n := lock("mo"); n != 0 {
		t.Errorf("locking the batch's submitter cancels %d orders of a colleague", n)
	}

	r.gets(r.boxes[0], roundID(1))
	if n := lock("ola"); n != 1 {
		t.Errorf("locking the colleague cancels %d orders, want the one that waits", n)
	}
	clean(t, r.s)
}
