package notify

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/attention"
)

// stuckIntervalRounds is how often the Notifier polls for work that does not proceed, in rounds. That reads every unfinished
// order.
const stuckIntervalRounds = 6

// pollStuckAndPaused updates n.stuckMachines, and queues one event for each batch that has paused.
func (n *Notifier) pollStuckAndPaused(ctx context.Context) error {
	now := time.Now()
	if now.Sub(n.stuckPolledAt) < stuckIntervalRounds*n.Policy.MinInterval() {
		return nil
	}

	finder := attention.Finder{Orders: n.Store, Policy: n.Policy, By: asOwner, Now: now}
	machines, err := finder.MachinesWithStuckOrders(ctx)
	if err != nil {
		return err
	}

	batches, err := finder.PausedBatches(ctx)
	if err != nil {
		return err
	}

	n.stuckPolledAt = now
	n.stuckMachines = machines
	var paused []string
	for _, b := range batches {
		name := b.Submitter + "/" + b.ID
		known := slices.Contains(n.state.ReportedPausedBatches, name)
		if !known && len(n.state.Outbox) >= maxOutbox {
			continue
		}
		if !known {
			b.Schema = wire.SchemaBatch
			summary := fmt.Sprintf("batch %s of %s is paused, because %d of %d machines went silent", b.ID, b.By(), b.Counts.Silent, b.Counts.All)
			n.enqueue(queuedEvent{Event: wire.NotifyBatchPaused, At: now, Summary: summary, Batch: &b})
		}
		paused = append(paused, name)
	}

	n.stateDirty = n.stateDirty || len(paused) != len(n.state.ReportedPausedBatches)
	n.state.ReportedPausedBatches = paused
	return nil
}
