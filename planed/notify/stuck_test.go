package notify

import (
	"context"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

func (p *plane) EachOverdueOrder(_ context.Context, _ store.Selection, _ machine.Requester, f func(*order.Order, *machine.Row)) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, t := range p.problems {
		if t&stuck != 0 {
			f(&order.Order{State: wire.OrderRunning, Code: wire.OrderSurvivors}, &machine.Row{ID: id, LastCheckIn: time.Now()})
		}
	}
	return nil
}

func (p *plane) Batches(context.Context, store.BatchFilter, machine.Requester) ([]wire.Batch, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.batch.State != wire.BatchPaused {
		return nil, nil
	}
	return []wire.Batch{p.batch}, nil
}

func TestPausedBatchIsReportedOncePerPause(t *testing.T) {
	withPlane(t, func(p *plane) {
		const summary = "batch nightly of dana is paused, because 1 of 5 machines went silent"
		p.locked(func() {
			p.batch = newBatch(5)
			p.batch.State = wire.BatchPaused
			p.batch.Counts.Silent = 1
		})

		p.expect(time.Minute, summary)
		p.stop()
		p.start()
		p.expect(time.Hour)
		p.locked(func() { p.batch.State = wire.BatchActive })
		p.expect(2 * time.Minute)
		p.locked(func() { p.batch.State = wire.BatchPaused })
		p.expect(2*time.Minute, summary)
	})
}

func TestStuckMachineIsReportedOnce(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.set("web", stuck)
		p.expect(time.Hour, "web has orders that do not proceed")
		p.set("web", 0)
		p.expect(time.Hour)
	})
}

func TestWarningsAndRecoveriesAreReported(t *testing.T) {
	for kind, code := range map[problem]string{versionFailed: wire.CodeVersionFailed, unhealthy: wire.CodeHealthFailing, depotBlocked: wire.CodeDepotBlocked} {
		withPlane(t, func(p *plane) {
			p.set("web", kind)
			p.expect(time.Hour, "web has the warning "+code)
			p.set("web", 0)
			p.expect(time.Hour, "web no longer has the warning "+code)
		})
	}
}

func TestFailingCheckNamesItsRelease(t *testing.T) {
	withPlane(t, func(p *plane) {
		version := func(name, version string, unhealthy bool) wire.MachineRelease {
			return wire.MachineRelease{Name: name, Version: version, Number: 1, Unhealthy: unhealthy}
		}
		p.locked(func() {
			p.has = []wire.MachineRelease{version("menu", "v1", false), version("odd", "<!here>", true), version("till", "v2", true)}
		})
		p.set("web", unhealthy)
		p.expect(time.Hour, "web has the warning health_failing: till=v2")
	})
}

func TestMachineThatStaysDownAfterShutdownIsReported(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.locked(func() { p.reason = wire.ReasonSignal })
		p.set("web", absent)
		p.expect(time.Hour, "web is absent: it is not back from a shutdown")
	})
}

func TestOrderThatPersonStoppedIsNotReported(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.locked(func() {
			for _, code := range []string{wire.OrderStopped, wire.OrderKilled, wire.OrderUndone, wire.OrderUndoFailed} {
				p.orders = append(p.orders, &order.Order{Machine: "web", ID: code, State: wire.OrderDone, Exit: new(1), Code: code,
					Extra: order.Extra{StopStatus: wire.StopAccepted}})
			}
		})
		p.expect(time.Hour, "order undo_failed failed on web: exit code 1, undo_failed")
	})
}
