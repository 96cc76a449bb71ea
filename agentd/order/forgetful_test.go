package order

import (
	"context"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// startWatcher is a plane that inspects the machine when it learns of a start.
type startWatcher struct {
	*recorder
	onStart func() error
}

func (p startWatcher) ReportOrder(ctx context.Context, id string, r wire.OrderReport) (*wire.OrderLease, error) {
	if r.State == wire.OrderRunning {
		if err := p.onStart(); err != nil {
			return nil, err
		}
	}
	return p.recorder.ReportOrder(ctx, id, r)
}

func (b bench) onStartReport(onStart func() error) {
	b.r.Dial = func() (PlaneClient, error) { return startWatcher{b.plane, onStart}, nil }
}

func TestStartIsReportedBeforeSessionExists(t *testing.T) { // R38
	onBench(t, func(b bench) {
		b.onStartReport(func() error {
			if len(b.sessions) > 0 {
				t.Error("the command could have rebooted the machine before this report")
			}
			return nil
		})
		b.expect(b.hand("boot", ordinary), "boot running")
	})
}

func TestOnlyPermanentJournalStartsOrderWithoutConfirmation(t *testing.T) { // R38
	for name, c := range map[string]struct{ forgets, readOnly, starts bool }{
		"lasting":   {starts: true},
		"forgetful": {forgets: true},
		"read-only": {readOnly: true},
	} {
		onBench(t, func(b bench) {
			b.readOnly = c.readOnly
			b.r.DiskResetsOnReboot = func() bool { return c.forgets }
			b.onStartReport(func() error { return errNetwork })
			b.hand("fix", repair)
			if started := b.sessionOf("fix") != nil; started != c.starts {
				t.Errorf("%s: started is %t", name, started)
			}
		})
	}
}

func TestOnlyRepairStartsOnReadOnlyDisk(t *testing.T) { // R38
	onBench(t, func(b bench) {
		b.readOnly = true
		b.hand("work", ordinary)
		b.expect(b.hand("fix", repair), "fix running")
		b.hand("fix", repair)
		if len(b.sessions) != 1 {
			t.Errorf("the machine has %d sessions", len(b.sessions))
		}

		b.readOnly = false
		b.awaitStable()
		if !strings.Contains(string(b.journal), "/fix") {
			t.Error("the writable disk has no record of the repair")
		}
	})
}

func reboots(o *wire.Order) {
	o.Alone = true
	o.Phases = &wire.OrderPhases{Reboot: true, WithinS: 60}
}

func TestForgetfulMachinePromisesNothingAcrossBoot(t *testing.T) {
	onBench(t, func(b bench) {
		b.r.DiskResetsOnReboot = func() bool { return true }
		b.expect(b.hand("kernel", reboots), "kernel refused disk_forgets")
		recall := wire.OrderRecall{ID: "old", SubmittedAt: wire.Time{Time: b.now}, ExpiresAt: wire.Time{Time: b.now.Add(time.Hour)}}
		b.expect(b.offer(wire.OrderOffer{OutcomeRecalls: []wire.OrderRecall{recall}}), "old refused journal_lost")
	})
}

func TestRepairStartsOnFullDisk(t *testing.T) { // R38, R43
	onBench(t, func(b bench) {
		b.full, b.reserve = true, 1
		if b.hand("ordinary", ordinary); b.sessionOf("ordinary") != nil || b.reserve != 1 {
			t.Error("an ordinary order has started, or has used the reserve")
		}

		b.expect(b.hand("first", repair), "first running")
		b.expect(b.hand("second", repair), "second running")
		afterBoot := openJournal(t, b.world)
		for id, onDisk := range map[string]bool{"first": true, "second": false} {
			if _, known := afterBoot.Lookup(JournalKey{thisMachine, id}); known != onDisk || b.sessionOf(id) == nil {
				t.Errorf("%s: on the disk %t, session %v", id, known, b.sessionOf(id))
			}
		}
	})
}
