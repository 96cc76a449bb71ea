package storetest

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// inPhase checks the phase that the plane shows for a machine's order.
func (r *rollout) inPhase(b *Box, want string) {
	r.Helper()
	o := r.orders(store.OrderFilter{Machine: b.ID}, Owner)[0]
	if got := o.View(nil, "", r.now, Base).Phase; got != want {
		r.Errorf("the phase is %q, want %q", got, want)
	}
}

func phaseOnlyAdvances(t *testing.T, f Fixture) {
	r := newRollout(t, f, 1, wire.Pacing{})
	b := r.boxes[0]
	r.submit(0, b)
	r.gets(b, "up")
	for _, received := range []int64{10, 20} {
		r.report(b, "up", &wire.OrderReport{State: wire.OrderRunning, Phase: wire.PhaseDownload,
			DownloadProgress: &wire.OrderDownload{ReceivedBytes: received, SizeBytes: 15, StuckReason: wire.StuckSilent}})
	}

	want := wire.OrderDownload{ReceivedBytes: 15, SizeBytes: 15, StuckReason: wire.StuckSilent}
	if got := r.orders(store.OrderFilter{Machine: b.ID}, Owner)[0].View(nil, "", r.now, Base).DownloadProgress; got == nil || *got != want {
		t.Errorf("the download is %v, want %v", got, want)
	}

	for _, phase := range []string{wire.PhaseScript, wire.PhaseSoak, wire.PhaseVerify, "\x1b[2J", ""} {
		r.report(b, "up", &wire.OrderReport{State: wire.OrderRunning, Phase: phase})
	}

	r.inPhase(b, wire.PhaseSoak)
	r.exits(b, "up", 0)
	r.inPhase(b, "")
	clean(t, r.s)
}

func orderWithPhasesKeepsItsSlotForTenMinutes(t *testing.T, f Fixture) { // R42, R47
	r := newRollout(t, f, 2, wire.Pacing{Parallel: 1})
	b := r.boxes
	r.submit(0, b...)
	r.gets(b[0], "up")
	r.report(b[0], "up", &wire.OrderReport{State: wire.OrderRunning, Phase: wire.PhaseReboot})
	r.now = r.now.Add(10 * time.Minute)
	r.gets(b[1], "")
	r.waits(b[1], "up", wire.OrderWaitsSlot)
	r.now = r.now.Add(time.Second)
	r.gets(b[1], "up")
	clean(t, r.s)
}

func soakIsRenewedAtMachinesOwnPace(t *testing.T, f Fixture) { // R45, R47
	r := newRollout(t, f, 2, wire.Pacing{Parallel: 1})
	b := r.boxes
	r.submit(0, b...)
	r.gets(b[0], "up")
	from := b[0].request(r.now)
	from.CheckInInterval = 10 * time.Minute

	did, err := r.s.ApplyOrderReport(t.Context(), from, "up", &wire.OrderReport{State: wire.OrderRunning, Phase: wire.PhaseSoak})
	if err != nil || did.Order.SoakRenewalInterval(did.CheckInInterval) != time.Hour {
		t.Fatalf("got %+v, %v, want a renewal after an hour", did, err)
	}

	f.Crash(t, r.s)
	r.s = f.Open(t)
	r.now = r.now.Add(75 * time.Minute) // the renewal, a check that repeats it, and the lease
	r.gets(b[1], "")
	r.now = r.now.Add(time.Second)
	r.gets(b[1], "up")
	clean(t, r.s)
}

func undoneOrderFailsBatch(t *testing.T, f Fixture) { // R47
	r := newRollout(t, f, 2, wire.Pacing{MaxFailed: 1})
	b := r.boxes
	r.submit(0, b...)
	r.gets(b[0], "up")
	r.report(b[0], "up", &wire.OrderReport{State: wire.OrderRunning, Phase: wire.PhaseUndoVerify})
	r.now = r.now.Add(order.Lease)
	r.report(b[0], "up", &wire.OrderReport{State: wire.OrderDone, ExitCode: new(0), Code: wire.OrderUndone, Phase: wire.PhaseSoak})
	r.inPhase(b[0], wire.PhaseSoak)
	r.gets(b[1], "")
	r.is(wire.BatchFailed, "cancelled:1 done:1")
	clean(t, r.s)
}
