package storetest

import (
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// unresolved checks the IDs of the failures that need attention, the latest first.
func (r *rollout) unresolved(want ...string) {
	r.Helper()
	var got []string
	for _, o := range r.orders(store.OrderFilter{Unresolved: true}, Owner) {
		got = append(got, o.ID)
	}
	if !slices.Equal(got, want) {
		r.Errorf("the unresolved failures are %q, want %q", got, want)
	}
}

func (r *rollout) dismisses(d wire.Dismissal, by machine.Requester, want int) {
	r.Helper()
	if n, err := r.s.DismissFailedOrders(r.Context(), d, by, r.now); n != want || err != nil {
		r.Errorf("%+v dismisses %d orders, want %d: %v", d, n, want, err)
	}
}

func failureNeedsAttentionUntilResolved(t *testing.T, f Fixture) {
	r := newRollout(t, f, 4, wire.Pacing{})
	stranger := authorOf(t, r.s, join(t, r.s, "mia", wire.RoleMember, "SHA256:m"))
	b := r.boxes
	r.submit(0, b...)
	for _, box := range b {
		r.runs(box, "up", 1)
	}
	r.dismisses(wire.Dismissal{All: true}, stranger, 0)
	r.dismisses(wire.Dismissal{Submitter: Owner.Person, BatchID: "other"}, Owner, 0)
	r.dismisses(wire.Dismissal{Submitter: Owner.Person, BatchID: "up", MachineID: b[0].ID}, Owner, 1)
	f.Crash(t, r.s)
	r.s = f.Open(t)
	r.submit(1, b[:3]...)
	r.unresolved("up", "up", "up")

	r.runs(b[0], "up.1", 1) // a dismissal does not cover a later failure
	r.runs(b[1], "up.1", 1) // a second failure takes the place of the first
	r.runs(b[2], "up.1", 0)
	r.now = r.now.Add(21 * 24 * time.Hour)
	r.unresolved("up.1", "up.1", "up")
	if _, err := r.s.EditMachine(t.Context(), b[3].ID, store.MachineChange{Delete: true, By: Owner, At: r.now}); err != nil {
		t.Fatal(err)
	}
	r.dismisses(wire.Dismissal{All: true}, Owner, 2)
	r.unresolved()
	if n := r.audited("order.dismiss"); n != 3 {
		t.Errorf("the audit log has %d dismissals", n)
	}
	clean(t, r.s)
}

func relayIsNotListedAsFailed(t *testing.T, f Fixture) { // R50
	r := newRollout(t, f, 1, wire.Pacing{})
	b := r.boxes[0]
	for _, id := range []string{"relay", "repair"} {
		r.single(b, id, Owner, func(o *wire.OrderSubmission) { o.Repair, o.IsRelay = true, id == "relay" })
		r.gets(b, id)
		r.report(b, id, &wire.OrderReport{State: wire.OrderDone, ExitCode: new(wire.ExitCutOff), Code: wire.OrderShutDown})
	}

	for _, filter := range []store.OrderFilter{{Failed: true}, {Failed: true, Machine: b.ID}} {
		if got := r.orders(filter, Owner); len(got) != 1 || got[0].ID != "repair" {
			t.Errorf("%+v selects %d orders, want only the repair", filter, len(got))
		}
	}
}

func laterVersionResolvesFailure(t *testing.T, f Fixture) {
	r := newRollout(t, f, 1, wire.Pacing{})
	b := r.boxes[0]
	r.publish(version("till", 1), Owner)
	r.runs(b, "till1", 1)
	r.publish(version("menu", 2), Owner)
	r.installs(b, "menu2", version("menu", 2))
	r.publish(version("till", 3), Owner)
	r.unresolved("till1")
	r.installs(b, "till3", version("menu", 2), version("till", 3))
	r.unresolved()

	again := wire.BatchAbout{Release: new(version("till", 3)), IsCatchUp: true}
	r.handOut("again", again, Owner, b)
	r.runs(b, "again", 1)
	r.unresolved("again")
	r.handOut("once-more", again, Owner, b)
	r.installs(b, "once-more", version("menu", 2), version("till", 3))
	r.unresolved()
}

func laterUpdateResolvesFailure(t *testing.T, f Fixture) {
	r := newRollout(t, f, 1, wire.Pacing{})
	b := r.boxes[0]
	run := func(id, kind string, exit int) {
		batch := &wire.BatchSubmission{BatchID: id, Size: 1, About: &wire.BatchAbout{Kind: kind}}
		batch.Orders = append(batch.Orders, orderFor(b, id))
		if _, err := r.s.SubmitBatch(t.Context(), batch, Owner, r.now); err != nil {
			t.Fatal(err)
		}
		r.runs(b, id, exit)
	}

	run("update1", wire.KindUpdate, 1)
	run("backup", wire.KindRun, 1)
	run("report", wire.KindRun, 0)
	r.unresolved("backup", "update1")
	run("update2", wire.KindUpdate, 0)
	r.unresolved("backup")
	run(wire.NewTeamSyncBatchID(), wire.KindSigners, 9)
	run("removal", wire.KindSigners, 1)
	run(wire.NewTeamSyncBatchID(), wire.KindSigners, 0)
	r.unresolved("removal", "backup")
}

func nextSuccessOfJobResolvesFailure(t *testing.T, f Fixture) {
	r := newRollout(t, f, 2, wire.Pacing{})
	colleague := authorOf(t, r.s, join(t, r.s, "mia", wire.RoleOperator, "SHA256:m"))
	web, db := r.boxes[0], r.boxes[1]

	run := func(b *Box, id, key string, by machine.Requester, exit int) {
		t.Helper()
		r.single(b, id, by, func(o *wire.OrderSubmission) {
			if key != "" {
				o.ReplacesDigest = secret.FromString(key).Digest().Hex()
			}
		})
		r.runs(b, id, exit)
	}

	run(web, "plain", "", Owner, 1)
	run(web, "monday", "backup", Owner, 1)
	run(web, "tuesday", "backup", Owner, 1)
	run(web, "no-key", "", Owner, 0)
	run(web, "other-key", "cleanup", Owner, 0)
	run(web, "other-submitter", "backup", colleague, 0)
	run(db, "other-machine", "backup", Owner, 0)
	r.unresolved("tuesday", "monday", "plain")
	run(web, "wednesday", "backup", Owner, 0)
	r.unresolved("plain")
	run(web, "thursday", "backup", Owner, 1)
	r.unresolved("thursday", "plain")
}
