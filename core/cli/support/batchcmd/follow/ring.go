package follow

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// Ringer is the part of batch.Bells that a Watch needs.
type Ringer interface {
	Ring(ctx context.Context, machines []string) (ringsAny bool)
}

// ringWaveInterval gives the machines of one wave time to take the free slots.
const ringWaveInterval = 500 * time.Millisecond

// ringWaves is the state of watchRun.ringUnheldOrders.
type ringWaves struct {
	lastAt   time.Time
	lastSize int // 0 once the slots are taken
}

// ringUnheldOrders wakes the machines whose orders pacing no longer holds. When one slot is free, the plane shows every waiting
// order as ready. The watch therefore rings one machine, and twice as many each time that this was not enough.
func (r *watchRun) ringUnheldOrders(ctx context.Context) {
	if r.Bells == nil {
		return
	}

	var ready []*watchedOrder
	for _, m := range r.targets {
		m.needsRing = m.needsRing || slices.ContainsFunc(m.Order.WaitsFor, isPacingHold)
		if m.needsRing && m.Err == nil && r.awaitsCheckIn(m) {
			ready = append(ready, m)
		}
	}

	waves := &r.ringWaves
	if len(ready) == 0 {
		waves.lastSize = 0
		return
	}
	if waves.lastSize > 0 && r.follower.lastFullPollAt.Sub(waves.lastAt) < ringWaveInterval {
		return
	}

	waves.lastAt = time.Now()
	waves.lastSize = min(max(2*waves.lastSize, 1), len(ready))
	var machines []string
	for _, m := range ready[:waves.lastSize] {
		m.needsRing = false
		machines = append(machines, m.ID)
	}
	if r.Bells.Ring(ctx, machines) {
		r.follower.pollSooner()
	}
}

func isPacingHold(reason string) bool {
	return reason == wire.OrderWaitsSlot || reason == wire.OrderWaitsCanary || reason == wire.OrderWaitsBatchPaused
}
