package notify

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/store"
)

// endedOrder is an order that has ended, according to the audit log, but has not been reported yet.
type endedOrder struct {
	Machine string `json:"machine"`
	ID      string `json:"id"`
	pendingEvent
}

const (
	// maxOrderBacklog limits the backlog of unreported orders. At this size, readAuditLog stops reading the audit
	// log until there is room again.
	maxOrderBacklog = 10000
	auditPageSize   = 200
	// dismissGraceRounds is how long the failure of a plain run waits, because fleet dismisses it if its user is watching.
	dismissGraceRounds = 2
)

// readAuditLog scans new audit entries for orders that have ended, and for new owners.
func (n *Notifier) readAuditLog(ctx context.Context) error {
	for len(n.state.UnreportedOrders) < maxOrderBacklog {
		log, err := n.Store.Audit(ctx, store.AuditFilter{AfterSeq: n.state.LastAuditSeq, Limit: auditPageSize})
		if err != nil {
			return err
		}

		if len(log.Entries) == 0 {
			n.state.LastAuditSeq = min(n.state.LastAuditSeq, log.Head.Seq) // a rollback shortens the log
			return nil
		}

		for _, e := range log.Entries {
			if isNewOwner(e) {
				if len(n.state.Outbox) >= maxOutbox {
					return nil // the next round continues here
				}
				if err := n.queueNewOwner(ctx, e); err != nil {
					return err
				}
			}
			if e.Action == "order.end" {
				n.state.UnreportedOrders = append(n.state.UnreportedOrders,
					endedOrder{Machine: strings.TrimPrefix(e.Subject, "machine:"), ID: e.Detail["order"]})
			}
			n.state.LastAuditSeq, n.stateDirty = e.Seq, true
		}
	}

	return nil
}

func (n *Notifier) reportFailedOrders(ctx context.Context) error {
	if err := n.readAuditLog(ctx); err != nil {
		return err
	}

	now := time.Now()
	n.failedBatchCache = map[batchName]*failedBatch{}
	for i := 0; i < len(n.state.UnreportedOrders) && ctx.Err() == nil && time.Since(now) <= sendBudget; {
		e := &n.state.UnreportedOrders[i]
		done, err := n.reportOrderIfFailed(ctx, e, now)
		switch {
		case err != nil:
			return err
		case done:
			n.state.UnreportedOrders, n.stateDirty = slices.Delete(n.state.UnreportedOrders, i, i+1), true
		default:
			if e.failures > 0 {
				n.holdLaterMessages(message{pendingEvent: &e.pendingEvent, subjects: []string{e.Machine}})
			}
			i++
		}
	}

	return nil
}

// reportOrderIfFailed sends a notification if the order has failed, and no other order stands for its batch.
func (n *Notifier) reportOrderIfFailed(ctx context.Context, e *endedOrder, now time.Time) (done bool, err error) {
	if n.isHeld([]string{e.Machine}, 0) || !n.retry.allowSend(&e.deliveryHistory) {
		return false, nil
	}

	found, _, err := n.Store.Orders(ctx, store.OrderFilter{Machine: e.Machine, ID: e.ID, Failed: true, IncludeMissingFiles: true, Limit: 1, Now: now}, asOwner)
	if err != nil || len(found) == 0 || !found[0].NeedsAttention(now) {
		return true, err
	}

	if extra := found[0].Extra; extra.Kind == wire.KindRun && now.Sub(found[0].EndedAt).Abs() < dismissGraceRounds*n.Policy.MinInterval() {
		return false, nil
	}

	batch, err := n.failedBatchOf(ctx, found[0], now)
	switch {
	case err != nil:
		return false, err
	case batch == nil && found[0].Extra.FailureResolved:
		return true, nil
	case batch == nil:
	case batch.firstFailure == nil || batch.firstFailure.SeqNumber != found[0].SeqNumber:
		return true, nil
	case n.awaitsMoreResults(batch, now):
		return false, nil
	}

	e.noticedAt = found[0].EndedAt
	doc, err := n.newMachineNotification(ctx, e.Machine, &e.pendingEvent)
	if doc == nil {
		return true, err
	}

	o := found[0].View(nil, doc.Machine.Name, now, n.Store.Epoch().StoreOpenedAt)
	why := cmp.Or(o.Code, o.State)
	if o.Exit != nil {
		why = fmt.Sprint("exit code ", *o.Exit)
		if code := cmp.Or(o.Code, o.Warning); code != "" {
			why += ", " + code
		}
	}

	doc.Event, doc.Order = wire.NotifyOrderFailed, &o
	failure := cmp.Or(o.MachineName, o.Machine) + ": " + why
	doc.Summary = fmt.Sprintf("order %s failed on %s", o.ID, failure)
	if batch != nil {
		doc.Batch = &batch.Batch
		doc.Summary = batch.summary(failure)
	}

	return n.sendIfLeader(ctx, doc, &e.pendingEvent), nil
}
