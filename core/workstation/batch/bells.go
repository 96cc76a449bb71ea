package batch

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	ringTimeout = 3 * time.Second
	// ringCloseTimeout is how long a silent depot can delay the end of a command.
	ringCloseTimeout = time.Second
)

// Bells tells machines that wait at the built-in depot to ask the plane for orders now. A machine that does not hear it asks
// after its next check-in, so no failure is an error (R64). A nil *Bells rings nobody. It is not safe for concurrent use, and the
// caller must close it.
type Bells struct {
	finder  *Finder
	depot   depot.BuiltIn
	pin     string
	rung    map[string]bool // by machine ID; at most depot.MaxRings
	ringing sync.WaitGroup
	cancels []context.CancelFunc // one for each request
}

// NewBells returns the bells of one command at the depot with this pin.
func (f *Finder) NewBells(client *depot.Client, pin string) *Bells {
	return &Bells{finder: f, depot: depot.BuiltIn{Client: client}, pin: pin, rung: map[string]bool{}}
}

// Ring rings the machines with these IDs in the background, and reports whether it rings any. It skips new machines once it has
// rung depot.MaxRings.
func (b *Bells) Ring(ctx context.Context, machines []string) bool {
	if b == nil {
		return false
	}

	var names []string
	for _, id := range machines {
		if !b.rung[id] && len(b.rung) >= depot.MaxRings {
			continue
		}
		if name, known := b.nameOf(id); known {
			b.rung[id] = true
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return false
	}

	timeoutCtx, cancel := context.WithTimeout(ctx, ringTimeout)
	b.cancels = append(b.cancels, cancel)
	b.ringing.Go(func() {
		defer cancel()
		if err := b.depot.Ring(timeoutCtx, names); err != nil && ctx.Err() == nil {
			b.finder.Progress.Verbosef("cannot wake the machines through the depot: %v", err)
		}
	})
	return true
}

func (b *Bells) nameOf(machine string) (name string, known bool) {
	record, err := b.finder.Plane.MachineKeys().AudienceKey(machine)
	if err != nil {
		return "", false
	}
	key, err := orderformat.ParseAudienceKey(record.Value)
	return depot.BellName(key.Audience, machine, b.pin), err == nil
}

// Close waits briefly for the rings that are on their way.
func (b *Bells) Close() {
	if b == nil {
		return
	}

	giveUp := time.AfterFunc(ringCloseTimeout, func() {
		for _, cancel := range b.cancels {
			cancel()
		}
	})
	defer giveUp.Stop()
	b.ringing.Wait()
}

// ring wakes the machines for which the plane has just accepted an order or a stop.
func (p *Plan) ring(ctx context.Context, pending []*PendingOrder) {
	if errors.Is(p.outputDepotErr, depot.ErrUnreachable) {
		return
	}

	var machines []string
	for _, po := range withoutError(pending) {
		if !wire.IsEndedOrderState(po.PlaneRecord.State) && !slices.ContainsFunc(po.PlaneRecord.WaitsFor, meansAway) {
			machines = append(machines, po.ID)
		}
	}
	p.client.Bells.Ring(ctx, machines)
}

func meansAway(reason string) bool { return reason == wire.Absent || reason == wire.Never }
