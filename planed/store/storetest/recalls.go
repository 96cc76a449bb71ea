package storetest

import (
	"context"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// voider is the part of a store that a restore uses to end the orders.
type voider interface {
	VoidUnfinishedOrders(ctx context.Context, actor string, now time.Time) (int, error)
}

func machinesSayWhatRanBeforeRestore(t *testing.T, f Fixture) { // R38
	r, b := startedRollout(t, f, 5, wire.Pacing{Parallel: 1})
	if _, err := r.s.(voider).VoidUnfinishedOrders(t.Context(), "local:restore", r.now); err != nil {
		t.Fatal(err)
	}

	f.Crash(t, r.s)
	r.s = f.Open(t)
	refusal := func(code string) *wire.OrderReport { return &wire.OrderReport{State: wire.OrderRefused, Code: code} }
	for i, c := range []struct {
		answer *wire.OrderReport // nil for an agent that cannot answer
		want   string
	}{
		{refusal(wire.OrderNotRun), "cancelled not_run"}, // it was claimed, but the offer was lost
		{&wire.OrderReport{State: wire.OrderDone, ExitCode: new(0)}, "done "},
		{refusal(wire.OrderNotRun), "cancelled not_run"},
		{refusal(wire.OrderJournalLost), "cancelled plane_restored"},
		{nil, "cancelled plane_restored"},
	} {
		if !r.tell(b[i]).HasOrders {
			t.Errorf("machine %d is not told to ask", i)
		}

		offer := r.offer(b[i], order.Claim{MachineIdle: true, SupportsRecall: c.answer != nil})
		if offer.Order != nil || (len(offer.Recalls) == 1) != (c.answer != nil) {
			t.Fatalf("machine %d gets %+v", i, offer)
		}

		for range 2 { // the first answer of the plane is lost
			r.report(b[i], "up", c.answer)
		}

		o := r.orders(store.OrderFilter{Machine: b[i].ID}, Owner)[0]
		if got := o.State + " " + o.Code; got != c.want || o.Succeeded() == o.StartedAt.IsZero() {
			t.Errorf("machine %d: the order is %q and began at %s, want %q", i, got, o.StartedAt, c.want)
		}
		if r.tell(b[i]).HasOrders {
			t.Errorf("machine %d is still told to ask", i)
		}
	}

	r.is(wire.BatchDone, "cancelled:4 done:1")
	clean(t, r.s)
}

func cancelledOrderCausesOneClaim(t *testing.T, f Fixture) { // R45, R55
	r := newRollout(t, f, 1, wire.Pacing{})
	b := r.boxes[0]
	r.single(b, "night", Owner, func(o *wire.OrderSubmission) { o.NotBefore.Time = Base.Add(time.Hour) })
	r.wantAnnounced(b, false)
	if _, err := r.s.CancelOrder(t.Context(), b.ID, "night", "", Owner, r.now); err != nil {
		t.Fatal(err)
	}

	for _, want := range []bool{true, false} {
		r.wantAnnounced(b, want)
		if got := r.tell(b).HasOrders; got != want {
			t.Errorf("a check-in announces a claim: %t, want %t", got, want)
		}
		if offer := r.offer(b, order.Claim{MachineIdle: true, SupportsRecall: true}); offer.NeedsFreshReceipt != want || len(offer.Recalls) > 0 {
			t.Errorf("a claim gets %+v, want NeedsFreshReceipt %t and no question", offer, want)
		}
	}

	clean(t, r.s)
}

func machineIsAskedBeforeRunningOrderIsForgotten(t *testing.T, f Fixture) { // R38, R55
	r := newRollout(t, f, 3, wire.Pacing{})
	for i, c := range []struct {
		answer wire.OrderReport
		want   string
	}{
		{wire.OrderReport{State: wire.OrderDone, ExitCode: new(0)}, "done "},
		{wire.OrderReport{State: wire.OrderRefused, Code: wire.OrderJournalLost}, "interrupted forgotten"},
		{wire.OrderReport{State: wire.OrderRefused, Code: wire.OrderNotRun}, "interrupted forgotten"},
	} {
		b := r.boxes[i]
		is := func(want string) {
			t.Helper()
			o := r.orders(store.OrderFilter{Machine: b.ID}, Owner)[0]
			if got := o.State + " " + o.Code; got != want {
				t.Errorf("machine %d: the order is %q, want %q", i, got, want)
			}
		}
		r.single(b, "job", Owner, func(*wire.OrderSubmission) {})
		r.gets(b, "job")
		r.report(b, "job", &wire.OrderReport{State: wire.OrderRunning})

		for range 2 { // the plane's first response is lost
			if offer := r.offer(b, order.Claim{MachineIdle: true, SupportsRecall: true}); offer.Order != nil || len(offer.Recalls) != 1 {
				t.Fatalf("machine %d gets %+v, want only a question", i, offer)
			}
			is("running ")
		}

		for range 2 {
			r.report(b, "job", &c.answer)
			is(c.want)
		}
	}

	clean(t, r.s)
}
