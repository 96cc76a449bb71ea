package follow

import (
	"context"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/batch"
)

// fakeBells makes machines claim their orders, except for m1, which has no bell.
type fakeBells struct {
	*fakeFleet
	rung []string
}

func (b *fakeBells) Ring(ctx context.Context, machines []string) bool {
	b.rung = append(b.rung, machines...)
	for _, id := range machines {
		if id != "m1" {
			one := new(fanout.MachineCall)
			one.ID = id
			b.RequestPickUp(ctx, one, "")
		}
	}
	return true
}

func TestWatchRingsFewMachinesForEachFreeSlot(t *testing.T) { // R64
	synctest.Test(t, func(t *testing.T) {
		const count = 20
		f := newFakeFleet(present(count)...)
		f.slots = 1
		bells := &fakeBells{fakeFleet: f}
		bells.Ring(t.Context(), []string{"m0"}) // as the submission does
		f.after(time.Hour, func() { f.end(1, 0) })

		var targets []batch.Target
		for _, o := range f.orders {
			targets = append(targets, batch.Target{ID: o.Machine, Name: o.MachineName, Order: o})
		}
		c := &command.Call{Stdout: command.NewText(io.Discard), Stderr: command.NewText(io.Discard), Getenv: func(string) string { return "" }}
		w := Watch{Plane: f, Bells: bells, BatchName: "b", Timeout: 2 * time.Hour, Report: NewReport(factory.CallOf(c), MachinesOf(targets), true, false)}
		if err := w.Run(t.Context(), targets); err != nil {
			t.Error(err)
		}

		if slices.ContainsFunc(f.orders, func(o wire.OrderRecord) bool { return o.State != wire.OrderDone }) || len(bells.rung) > 3*count {
			t.Errorf("want every order done after a few rings each, got %q", bells.rung)
		}
	})
}
