package kvstore

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// StopOrders implements store.Orders.
func (s *Core) StopOrders(ctx context.Context, stops []wire.SealedStop, by machine.Requester, now time.Time) ([]store.OrderResult, error) {
	return updateWithResult(ctx, s, func(t *tx) (results []store.OrderResult, err error) {
		by, err := t.verifyCaller(by)
		if err != nil {
			return nil, err
		}

		var machines []string
		var ids [][]byte
		for _, stop := range stops {
			machines = append(machines, stop.MachineID)
			ids = append(ids, orderIDKey(stop.MachineID, stop.OrderID))
		}

		prefetchIndexedOrders(t, OrderIDs, ids)
		if _, err := prefetchQueues(t, machines); err != nil {
			return nil, err
		}

		var orders []*order.Order
		for _, stop := range stops {
			o, err := s.stopOrder(t, stop, by, now)
			if err != nil && !errors.Is(err, store.ErrNotFound) {
				return nil, err
			}
			results = append(results, store.OrderResult{Order: o, Err: err})
			if o != nil {
				orders = append(orders, o)
			}
		}

		return results, s.batchCacheOf(t).fillSilenceInputs(orders, now)
	})
}

func (s *Core) stopOrder(t *tx, stop wire.SealedStop, by machine.Requester, now time.Time) (*order.Order, error) {
	o, err := orderByID(t, stop.MachineID, stop.OrderID)
	if err != nil {
		return nil, err
	}

	var events []audit.Event
	switch {
	case !o.VisibleTo(by):
		return nil, store.ErrNotFound
	case o.IsClaimedOrRunning():
		events = append(events, o.RecordStopRequest(by, now))
		t.Put(OrderStops, openOrderKey(o.Machine, o.SeqNumber), stop.Sealed)
	case o.StateAt(now) == wire.OrderWaiting:
		events = o.EndAsCancelled("", by.AuditActor, now)
	default:
		return o, nil
	}

	o.Extra.Machine = o.Machine // dropOrphanedExtra needs it, and an order that a planed without batches has accepted lacks it
	return o, errors.Join(s.putOrderStateChange(t, o, events...), s.refreshQueueSummary(t, o.Machine))
}

// pendingStops returns the stops that a machine has not acknowledged, at most wire.MaxStops.
func pendingStops(t Reader, machine string, queue []order.QueueEntry) (stops []wire.SealedStop) {
	for i := range queue {
		e := &queue[i]
		if e.Extra.StopStatus != wire.StopSent || len(stops) == wire.MaxStops {
			continue
		}
		if sealed := t.Get(OrderStops, openOrderKey(machine, e.OrderNumber)); sealed != nil {
			stops = append(stops, wire.SealedStop{OrderID: e.ID, Sealed: bytes.Clone(sealed)})
		}
	}
	return stops
}

// applyStopReceipts deletes the stops that a machine acknowledges, and reports whether there were any.
func (t *tx) applyStopReceipts(req store.MachineRequest, receipts []wire.StopReceipt) (some bool, err error) {
	for _, receipt := range receipts {
		o, err := orderByID(t, req.Machine, receipt.OrderID)
		if errors.Is(err, store.ErrNotFound) {
			continue
		}
		if err != nil {
			return false, err
		}

		key := openOrderKey(o.Machine, o.SeqNumber)
		sealed := t.Get(OrderStops, key)
		digest := sha256.Sum256(sealed)
		if sealed == nil || hex.EncodeToString(digest[:]) != receipt.SealedStopDigest {
			continue
		}

		t.AppendAudit(o.RecordStopReceipt(receipt, req.At)...)
		t.Delete(OrderStops, key)
		t.putExtra(o.SeqNumber, o.Extra)
		some = true
	}

	return some, nil
}
