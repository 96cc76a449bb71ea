package kvstore

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// SubmitOrder implements store.Orders.
func (s *Core) SubmitOrder(ctx context.Context, sub *wire.OrderSubmission, by machine.Requester, now time.Time) (*order.Order, bool, error) {
	results, err := s.submit(ctx, &wire.BatchSubmission{BatchID: sub.ID, Orders: []wire.OrderSubmission{*sub}}, true, by, now)
	if err != nil {
		return nil, false, err
	}
	r := results[0]
	return r.Order, r.Err == nil && !r.AlreadyStored, r.Err
}

// SubmitBatch implements store.Orders.
func (s *Core) SubmitBatch(ctx context.Context, sub *wire.BatchSubmission, by machine.Requester, now time.Time) ([]store.OrderResult, error) {
	return s.submit(ctx, sub, false, by, now)
}

// submission is the transaction that adds orders to a batch.
type submission struct {
	*wire.BatchSubmission
	core                        *Core
	tx                          *tx
	requester                   machine.Requester
	now                         time.Time
	batch                       *order.Batch // its number is 0 until it has an order
	tokenDigest, keyFingerprint string       // see order.Extra
	lastOrderNumber             uint64       // the highest number of an order
	releaseSinceVersion         int64        // see order.Release.SinceVersion; 0 until an order needs it
	machineRows                 map[string]*machine.Row
}

// submit adds orders to a batch. If anyPacing is true, they join an existing batch whatever its pacing is.
func (s *Core) submit(ctx context.Context, sub *wire.BatchSubmission, anyPacing bool, by machine.Requester, now time.Time) ([]store.OrderResult, error) {
	return updateWithResult(ctx, s, func(t *tx) (results []store.OrderResult, err error) {
		own := *sub
		n := &submission{BatchSubmission: &own, core: s, tx: t, now: now}
		if err := n.validateAndLoadBatch(by, anyPacing); err != nil {
			return nil, err
		}

		before := n.lastOrderNumber
		var orders []*order.Order
		for i := range sub.Orders {
			result, err := n.addOrder(&sub.Orders[i])
			if err != nil {
				return nil, err
			}
			results = append(results, result)
			if result.Order != nil {
				orders = append(orders, result.Order)
			}
		}

		if n.lastOrderNumber != before {
			t.SetCounter(Orders, n.lastOrderNumber)
		}

		return results, t.batchCache.fillViewFields(orders, now)
	})
}

// validateAndLoadBatch checks the caller and the batch, and reads what the orders need.
func (n *submission) validateAndLoadBatch(by machine.Requester, anyPacing bool) (err error) {
	if n.requester, err = n.tx.verifyCaller(by); err != nil {
		return err
	}
	if err := n.identifyKeyOrToken(); err != nil {
		return err
	}

	cache := n.core.batchCacheOf(n.tx)
	if n.batch, err = cache.byID(cmp.Or(n.OriginalSubmitter, by.Person), n.BatchID); err != nil {
		return err
	}

	switch ofColleague := n.OriginalSubmitter != "" && n.OriginalSubmitter != by.Person; {
	case ofColleague && !n.requester.ManagesAll():
		return order.ErrNotYours
	case ofColleague && n.batch == nil:
		return store.ErrNotFound
	case ofColleague: // add to the colleague's batch
	case n.batch == nil || !n.batch.SubmittedBy(n.requester):
		n.batch = order.NewBatch(n.BatchSubmission, n.requester, n.now)
	}

	if anyPacing {
		n.Pacing = n.batch.Pacing
	}
	if err := n.batch.CheckSubmission(n.BatchSubmission); err != nil {
		return err
	}
	if err := cache.reconcileInFlight(n.batch, n.now); err != nil {
		return err
	}

	n.lastOrderNumber = n.tx.Counter(Orders)
	return n.prefetch()
}

// identifyKeyOrToken finds the token, or the key of the login, with which the person submits.
func (n *submission) identifyKeyOrToken() error {
	if n.requester.SessionDigest.IsZero() {
		return nil
	}
	session, isSession, err := getRecord[sessionRecord](n.tx, Sessions, n.requester.SessionDigest.Hex())
	if isSession {
		n.keyFingerprint = session.KeyFingerprint
	} else {
		n.tokenDigest = n.requester.SessionDigest.Hex()
	}
	return err
}

func (n *submission) prefetch() (err error) {
	var machines []string
	var ids, current [][]byte
	for _, o := range n.Orders {
		machines = append(machines, o.MachineID)
		ids = append(ids, orderIDKey(o.MachineID, o.ID))
		current = append(current, batchOrderKey(n.batch.FirstOrderNumber, o.MachineID))
	}

	if n.machineRows, err = n.tx.Machines(machines); err != nil {
		return err
	}

	prefetchIndexedOrders(n.tx, OrderIDs, ids)
	if n.batch.FirstOrderNumber != 0 {
		prefetchIndexedOrders(n.tx, BatchOrders, current)
	}

	keys, err := prefetchQueues(n.tx, slices.DeleteFunc(machines, func(id string) bool { return n.machineRows[id] == nil }))
	if n.batch.Release != nil || slices.ContainsFunc(n.Orders, func(o wire.OrderSubmission) bool { return o.ReplacesDigest != "" }) {
		n.tx.PrefetchKeys(Orders, keys)
	}

	return err
}

// addOrder stores one order. A refusal is in the result, and has changed nothing.
func (n *submission) addOrder(sub *wire.OrderSubmission) (store.OrderResult, error) {
	r := n.machineRows[sub.MachineID]
	switch {
	case r == nil:
		return store.OrderResult{Err: store.ErrNotFound}, nil
	case r.Deleted != nil:
		return store.OrderResult{Err: &store.MachineDeletedError{Deleted: r.DeletedView()}}, nil
	}

	holder, err := orderByID(n.tx, sub.MachineID, sub.ID)
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return store.OrderResult{}, err
	}

	if holder != nil {
		yields, err := n.holderMustYieldID(holder, r)
		same := holder.ContentDigest == sub.ContentDigest && holder.VisibleTo(n.requester)
		switch {
		case err != nil:
			return store.OrderResult{}, err
		case same && !yields, same && holder.StateAt(n.now) == wire.OrderWaiting:
			return store.OrderResult{Order: holder, AlreadyStored: true}, nil
		case !yields:
			return store.OrderResult{Err: order.ErrIDTaken}, nil
		}
	}

	previous, err := n.existingBatchOrder(sub.MachineID)
	if err != nil {
		return store.OrderResult{}, err
	}
	if previous != nil && !n.mayRetry(previous) {
		return store.OrderResult{Err: order.ErrInBatch}, nil
	}

	o := order.New(sub, n.requester, r.Owner, n.now)
	o.AssignToSubmitter(n.batch.Submitter, n.requester)
	o.Extra.SubmitterTokenDigest, o.Extra.SubmitterLoginKey = n.tokenDigest, n.keyFingerprint

	err = n.checkLimitsAndEndStale(o)
	if errors.As(err, new(*order.QueueFullError)) {
		return store.OrderResult{Err: err}, nil
	}
	if err == nil && holder != nil {
		err = n.freeOrderID(holder.SeqNumber)
	}
	if err == nil && previous != nil {
		err = n.markRetried(previous.SeqNumber)
	}
	if err != nil {
		return store.OrderResult{}, err
	}

	return store.OrderResult{Order: o}, n.storeNewOrder(o, sub.SealedOrder)
}

// mayRetry reports whether the submission may replace a machine's earlier order in the same batch.
func (n *submission) mayRetry(previous *order.Order) bool {
	return n.RetryRound > previous.Extra.RetryRound && wire.IsEndedOrderState(previous.StateAt(n.now))
}

// existingBatchOrder returns the order that the batch has for a machine, or nil.
func (n *submission) existingBatchOrder(machine string) (*order.Order, error) {
	if n.batch.FirstOrderNumber == 0 {
		return nil, nil
	}
	return currentBatchOrder(n.tx, n.batch.FirstOrderNumber, machine)
}

// holderMustYieldID reports whether an order gives up its ID to this submission.
func (n *submission) holderMustYieldID(holder *order.Order, r *machine.Row) (bool, error) {
	if holder.SubmittedBy(n.requester) {
		return false, nil
	}

	var trusted order.TrustedSubmitters
	for _, fingerprint := range r.Reported.Signers {
		key, _, err := getRecord[keyRecord](n.tx, Keys, fingerprint)
		if err != nil {
			return false, err
		}
		if key.Person == holder.Submitter && holder.Submitter != n.requester.Person {
			trusted.IDHolderTrusted = true
		}
		trusted.NewcomerTrusted = trusted.NewcomerTrusted || key.Person == n.requester.Person
	}

	return holder.MustYieldID(n.requester, trusted, n.now), nil
}

// isRoundClosed reports whether the orders of this submission are stored as cancelled.
func (n *submission) isRoundClosed() bool {
	return n.batch.ClosedState != "" && n.RetryRound <= n.batch.RetryRound
}

// checkLimitsAndEndStale checks the limits for a new order. It then ends the machine's expired orders, and those that the new one
// replaces.
func (n *submission) checkLimitsAndEndStale(o *order.Order) error {
	all, err := OpenOrdersOf(n.tx, o.Machine)
	if err != nil {
		return err
	}

	var queue, over []order.QueueEntry
	usage := n.tx.QueueUsage(o.Submitter)
	for _, e := range all {
		if !e.Expired(n.now) {
			queue = append(queue, e)
			continue
		}
		over = append(over, e)
		usage.PlaneBytes -= e.Size
		if e.Submitter == o.Submitter {
			usage.SubmitterBytes -= e.Size
		}
	}

	var replaced []order.QueueEntry
	if !n.isRoundClosed() {
		if replaced, err = order.CheckLimitsAndReplaced(queue, o, n.requester, usage); err != nil {
			return err
		}
	}

	return errors.Join(
		n.core.changeAndPutOrders(n.tx, over, func(old *order.Order) []audit.Event { return old.Expire(n.now) }),
		n.core.changeAndPutOrders(n.tx, replaced, func(old *order.Order) []audit.Event {
			return old.EndWithoutReport(wire.OrderReplaced, n.requester.AuditActor, n.now)
		}))
}

// endIfWaiting reads an order that must make way, and ends it if it still waits. Afterwards, its batch knows that it has ended.
func (n *submission) endIfWaiting(number uint64) (*order.Order, error) {
	o, err := orderByNumberKey(n.tx, SeqKey(number))
	switch {
	case err != nil:
		return nil, err
	case !o.Ended():
		return o, n.core.putOrderStateChange(n.tx, o, o.EndAsCancelled(wire.OrderIDTaken, n.requester.AuditActor, n.now)...)
	case o.IsBatchCountStale():
		return o, n.core.putOrderStateChange(n.tx, o)
	}
	return o, nil
}

// freeOrderID frees the ID of another person's order. The record stays, so that its submitter can see what has happened.
func (n *submission) freeOrderID(number uint64) error {
	o, err := n.endIfWaiting(number)
	if err != nil {
		return err
	}
	o.RenameToFreeID()
	n.tx.putOrderAndExtra(o)
	return n.tx.Put(OrderIDs, orderIDKey(o.Machine, o.ID), SeqKey(number))
}

func (n *submission) markRetried(number uint64) error {
	o, err := n.endIfWaiting(number)
	if err != nil {
		return err
	}
	o.Extra.RetriedInLaterRound = true
	n.tx.putExtra(number, o.Extra)
	return nil
}

// storeNewOrder writes a new order, and creates the batch if this is its first one.
func (n *submission) storeNewOrder(o *order.Order, sealed []byte) error {
	t := n.tx
	n.lastOrderNumber++
	o.SeqNumber = n.lastOrderNumber
	number := SeqKey(o.SeqNumber)
	if n.batch.FirstOrderNumber == 0 {
		n.batch.FirstOrderNumber = o.SeqNumber
		t.batchCache.batches[o.SeqNumber] = n.batch
		t.Put(BatchIDs, batchIDKey(o.Submitter, n.BatchID), number)
		t.PrefetchPrefixes(BatchOrders, [][]byte{number})
		if err := t.putAboutAndRelease(n.batch, n.About); err != nil {
			return err
		}
	}

	targetKey := batchOrderKey(n.batch.FirstOrderNumber, o.Machine)
	events := n.batch.Add(o, n.BatchSubmission, t.Get(BatchOrders, targetKey) != nil, n.requester)
	events = append(events, o.SubmittedEvent(n.requester))
	t.Put(BatchOrders, targetKey, number)
	t.Put(OrderIDs, orderIDKey(o.Machine, o.ID), number)
	if n.batch.ClosedState == "" {
		t.Put(sealedOrderTable(o), number, sealed)
	} else {
		events = append(events, n.batch.WithdrawAfterClose(o, n.now)...)
	}

	if o.Extra.Release != nil {
		return n.storeReleaseOrder(o, events)
	}

	return errors.Join(n.core.putOrderStateChange(t, o, events...), n.core.refreshQueueSummary(t, o.Machine))
}
