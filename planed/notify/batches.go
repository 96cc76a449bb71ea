package notify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// A batch of several machines causes one event for each round that has failures. The order that failed first stands
// for the batch, and the other failures are dropped. Which order that is follows from the store, so a restart or
// another leader needs no saved state to avoid a second event. Resolved failures do not count, so a machine that fails
// after a dismissal is still reported.

// gatherRounds is how many rounds of the notifier the event of an unfinished batch waits for further results. The
// event cannot wait for the end, because a machine may be away for days.
const gatherRounds = 12

// batchName identifies a batch.
type batchName struct{ submitter, id string }

// failedBatch is a batch with a failed order.
type failedBatch struct {
	wire.Batch
	firstFailure *order.Order // the current order that failed first and is unresolved; nil if there is none
}

// failedBatchOf returns the batch of a failed order, or nil if the order is the only one of its batch. It reads each
// batch only once in a round of the notifier.
func (n *Notifier) failedBatchOf(ctx context.Context, o *order.Order, now time.Time) (*failedBatch, error) {
	name := batchName{o.Submitter, o.Extra.Batch}
	if b, read := n.failedBatchCache[name]; read || name.id == "" {
		return b, nil
	}

	doc, err := n.Store.Batch(ctx, name.submitter, name.id, asOwner, now)
	isSingleOrder := err == nil && doc.Size < 2
	if errors.Is(err, store.ErrNotFound) || isSingleOrder {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	doc.Schema = wire.SchemaBatch
	b := &failedBatch{Batch: doc}
	failed, _, err := n.Store.Orders(ctx, store.OrderFilter{
		Batch:               name.id,
		Submitter:           name.submitter,
		Failed:              true,
		IncludeMissingFiles: true,
		Limit:               doc.Size,
		Now:                 now,
	}, asOwner)
	if err != nil {
		return nil, err
	}

	// An order that has expired has no end until the store has noticed that.
	failed = slices.DeleteFunc(failed, func(o *order.Order) bool {
		endedInThisRound := !o.EndedAt.IsZero() && o.Extra.RetryRound == doc.Round
		isUnresolved := o.NeedsAttention(now) && !o.Extra.FailureResolved
		return !endedInThisRound || !isUnresolved
	})
	if len(failed) > 0 {
		b.firstFailure = slices.MinFunc(failed, func(x, y *order.Order) int {
			return cmp.Or(x.EndedAt.Compare(y.EndedAt), cmp.Compare(x.SeqNumber, y.SeqNumber))
		})
	}

	n.failedBatchCache[name] = b
	return b, nil
}

// awaitsMoreResults reports whether the event should wait for more results.
func (n *Notifier) awaitsMoreResults(b *failedBatch, now time.Time) bool {
	if b.EndedAt != nil {
		return b.firstFailure.Extra.Kind == wire.KindRun && now.Sub(b.EndedAt.Time).Abs() < dismissGraceRounds*n.Policy.MinInterval()
	}
	return now.Sub(b.firstFailure.EndedAt) < gatherRounds*n.Policy.MinInterval()
}

// summary describes the batch in one line. "first" describes its first failure.
func (b *failedBatch) summary(first string) string {
	text := fmt.Sprintf("batch %s of %s failed on %d of %d machines, first on %s", b.ID, b.By(), b.Counts.Failed, b.Counts.All, first)
	if b.State == wire.BatchFailed {
		text += "; the rest is cancelled"
	}
	return text
}
