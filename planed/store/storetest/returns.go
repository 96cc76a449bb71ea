package storetest

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// startedRollout is like newRollout. Its machines have checked in from the boot "first", and machine 0 has its order.
func startedRollout(t *testing.T, f Fixture, machines int, pacing wire.Pacing) (*rollout, []*Box) {
	r := newRollout(t, f, machines, pacing)
	for _, b := range r.boxes {
		r.checksIn(b, "first", Running())
	}
	r.submit(0, r.boxes...)
	r.gets(r.boxes[0], "up")
	return r, r.boxes
}

func (r *rollout) checksIn(b *Box, boot string, body wire.CheckBody) store.CheckInResult {
	r.Helper()
	b.Body = body
	b.Body.BootID = boot
	b.Body.FeatureAnswers = []string{wire.FeatureBatches}
	return b.send(r.T, r.s, b.Secret, r.now)
}

// ends reports a result to a plane with the usual minimum interval between check-ins.
func (r *rollout) ends(b *Box, code int, shutdown bool) {
	r.Helper()
	req := b.request(r.now)
	req.RateLimitInterval = machine.IntervalFloor
	if _, err := r.s.ApplyOrderReport(r.Context(), req, "up",
		&wire.OrderReport{State: wire.OrderDone, ExitCode: &code, ShutdownPending: shutdown}); err != nil {
		r.Fatal(err)
	}
}

// awaits checks what the plane shows about an order that is done.
func (r *rollout) awaits(b *Box, want string, silent bool) {
	r.Helper()
	o := r.orders(store.OrderFilter{Machine: b.ID, ID: "up"}, Owner)[0].View(nil, "", r.now, r.s.Epoch().StoreOpenedAt)
	if o.State != wire.OrderDone || o.Awaits != want || o.Silent != silent {
		r.Fatalf("the order is %s, awaits %q, silent %v; want %q and %v", o.State, o.Awaits, o.Silent, want, silent)
	}
}

func (r *rollout) paused() int {
	r.Helper()
	all, err := r.s.Batches(r.Context(), store.BatchFilter{Paused: true, Limit: 9, Now: r.now}, Owner)
	if err != nil {
		r.Fatal(err)
	}
	return len(all)
}

// longAfter moves the time past the wait for a machine, which begins anew when the store is opened.
func (r *rollout) longAfter() {
	r.now = order.Later(r.now, r.s.Epoch().StoreOpenedAt).Add(order.ReturnTimeout + time.Second)
}

func rebootingMachineKeepsItsSlot(t *testing.T, f Fixture) {
	r, b := startedRollout(t, f, 3, wire.Pacing{Parallel: 1})
	r.ends(b[0], 0, true)
	r.gets(b[1], "")
	r.awaits(b[0], wire.AwaitsBoot, false)
	r.now = r.now.Add(time.Minute)
	b[0].Instance = "restarted"
	r.checksIn(b[0], "first", Running()) // the agent has restarted, but not the machine
	f.Crash(t, r.s)

	r.s = f.Open(t)
	r.gets(b[1], "")
	r.waits(b[1], "up", wire.OrderWaitsSlot)
	r.checksIn(b[0], "second", Running())
	r.awaits(b[0], "", false)
	r.gets(b[1], "up")
	r.ends(b[1], 0, false)
	r.gets(b[2], "up")
	clean(t, r.s)
}

func machineThatStaysDownPausesBatch(t *testing.T, f Fixture) {
	r, b := startedRollout(t, f, 2, wire.Pacing{Parallel: 1, MaxFailed: 1})
	r.ends(b[0], 0, true)
	r.now = r.now.Add(order.ReturnTimeout)
	r.gets(b[1], "")
	r.is(wire.BatchActive, "done:1 waiting:1")
	if r.paused() != 0 {
		t.Error("the batch is listed as paused too early")
	}

	r.longAfter()
	r.gets(b[1], "")
	if r.paused() != 1 {
		t.Error("the batch is not listed as paused")
	}

	r.awaits(b[0], wire.AwaitsBoot, true)
	if counts := r.is(wire.BatchPaused, "done:1 waiting:1").Counts; counts.Succeeded != 1 || counts.Silent != 1 {
		t.Errorf("want one machine that has its result and is silent, got %+v", counts)
	}

	r.checksIn(b[0], "second", Running())
	if r.paused() != 0 {
		t.Error("the batch is still listed as paused")
	}
	r.gets(b[1], "up")
}

func failedMachineKeepsItsSlotWhileItReboots(t *testing.T, f Fixture) {
	r, b := startedRollout(t, f, 2, wire.Pacing{Parallel: 1, MaxFailed: 2})
	r.ends(b[0], 1, true)
	r.gets(b[1], "")
	r.longAfter()
	r.gets(b[1], "up") // the failure and the silence of one machine count once
}

func cancelledShutdownFreesSlot(t *testing.T, f Fixture) {
	r, b := startedRollout(t, f, 2, wire.Pacing{MaxFailed: 1})
	r.ends(b[0], 0, true)
	r.now = r.now.Add(15 * time.Minute)
	r.checksIn(b[0], "first", Running())
	r.gets(b[1], "")
	r.now = r.now.Add(5 * time.Minute)
	r.checksIn(b[0], "first", Running())
	r.gets(b[1], "up")
}

func withoutPacingOnlyRebootIsAwaited(t *testing.T, f Fixture) {
	r, b := startedRollout(t, f, 2, wire.Pacing{})
	r.ends(b[0], 0, true)
	r.gets(b[1], "up")
	r.ends(b[1], 0, true)
	r.checksIn(b[0], "first", Stopping(wire.ReasonReboot))
	r.checksIn(b[1], "first", Stopping(wire.ReasonSignal))
	r.awaits(b[0], wire.AwaitsBoot, false)
	r.awaits(b[1], "", false)
}

func canaryMustStillRun(t *testing.T, f Fixture) {
	r, b := startedRollout(t, f, 3, wire.Pacing{Canary: 1})
	r.ends(b[0], 0, false)
	r.now = r.now.Add(14 * time.Second)
	r.checksIn(b[0], "first", Running())
	r.now = r.now.Add(2 * time.Second)
	r.gets(b[1], "")
	r.checksIn(b[0], "first", Stopping(wire.ReasonSignal))
	r.gets(b[1], "")
	r.waits(b[1], "up", wire.OrderWaitsCanary)
	r.awaits(b[0], wire.AwaitsCheckIn, false)
	r.longAfter()
	r.is(wire.BatchPaused, "done:1 waiting:2")
	r.checksIn(b[0], "second", Running())
	r.gets(b[1], "up")
	r.ends(b[1], 0, false)
	r.awaits(b[1], "", false) // it is no canary
	r.checksIn(b[0], "second", Stopping(wire.ReasonSignal))
	r.awaits(b[0], "", false) // a later shutdown has nothing to do with the order
	r.gets(b[2], "up")
}

func uninstalledCanaryCounts(t *testing.T, f Fixture) {
	r, b := startedRollout(t, f, 3, wire.Pacing{Canary: 2})
	b[1].Body = Running() // an agent without batches
	b[1].send(t, r.s, b[1].Secret, r.now)
	r.gets(b[1], "up")
	r.ends(b[0], 0, false)
	r.ends(b[1], 0, false)
	r.gets(b[2], "")
	r.checksIn(b[0], "first", Stopping(wire.ReasonUninstall))
	r.gets(b[2], "up")
}

func deletedCanaryFailsBatch(t *testing.T, f Fixture) {
	r, b := startedRollout(t, f, 2, wire.Pacing{Canary: 1})
	r.ends(b[0], 0, true)
	if _, err := r.s.EditMachine(t.Context(), b[0].ID, store.MachineChange{Delete: true, By: Owner, At: r.now}); err != nil {
		t.Fatal(err)
	}
	r.gets(b[1], "")
	r.is(wire.BatchFailed, "cancelled:1 done:1")
	if n := r.audited("batch.fail"); n != 1 {
		t.Errorf("the audit log has %d failures of the batch", n)
	}
	clean(t, r.s)
}

func retryExcusesMachineThatStaysDown(t *testing.T, f Fixture) {
	r, b := startedRollout(t, f, 2, wire.Pacing{Canary: 1})
	r.ends(b[0], 0, true)
	r.longAfter()
	if _, err := r.s.CancelBatch(t.Context(), "dana", "up", Owner, r.now); err != nil {
		t.Fatal(err)
	}
	r.submit(1, b[1])
	r.gets(b[1], roundID(1))
}
