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
func (s *submission) validateAndLoadBatch(by machine.Requester, anyPacing bool) (err error) {
	if s.requester, err = s.tx.verifyCaller(by); err != nil {
		return err
	}
	if err := s.identifyKeyOrToken(); err != nil {
		return err
	}

	cache := s.core.batchCacheOf(s.tx)
	if s.batch, err = cache.byID(cmp.Or(s.OriginalSubmitter, by.Person), s.BatchID); err != nil {
		return err
	}

	switch ofColleague := s.OriginalSubmitter != "" && s.OriginalSubmitter != by.Person; {
	case ofColleague && !s.requester.ManagesAll():
		return order.ErrNotYours
	case ofColleague && s.batch == nil:
		return store.ErrNotFound
	case ofColleague: // add to the colleague's batch
	case s.batch == nil || !s.batch.SubmittedBy(s.requester):
		s.batch = order.NewBatch(s.BatchSubmission, s.requester, s.now)
	}

	if anyPacing {
		s.Pacing = s.batch.Pacing
	}
	if err := s.batch.CheckSubmission(s.BatchSubmission); err != nil {
		return err
	}
	if err := cache.reconcileInFlight(s.batch, s.now); err != nil {
		return err
	}

	s.lastOrderNumber = s.tx.Counter(Orders)
	return s.prefetch()
}

// identifyKeyOrToken finds the token, or the key of the login, with which the person submits.
func (s *submission) identifyKeyOrToken() error {
	if s.requester.SessionDigest.IsZero() {
		return nil
	}
	session, isSession, err := getRecord[sessionRecord](s.tx, Sessions, s.requester.SessionDigest.Hex())
	if isSession {
		s.keyFingerprint = session.KeyFingerprint
	} else {
		s.tokenDigest = s.requester.SessionDigest.Hex()
	}
	return err
}

func (s *submission) prefetch() (err error) {
	var machines []string
	var ids, current [][]byte
	for _, o := range s.Orders {
		machines = append(machines, o.MachineID)
		ids = append(ids, orderIDKey(o.MachineID, o.ID))
		current = append(current, batchOrderKey(s.batch.FirstOrderNumber, o.MachineID))
	}

	if s.machineRows, err = s.tx.Machines(machines); err != nil {
		return err
	}

	prefetchIndexedOrders(s.tx, OrderIDs, ids)
	if s.batch.FirstOrderNumber != 0 {
		prefetchIndexedOrders(s.tx, BatchOrders, current)
	}

	keys, err := prefetchQueues(s.tx, slices.DeleteFunc(machines, func(id string) bool { return s.machineRows[id] == nil }))
	if s.batch.Release != nil || slices.ContainsFunc(s.Orders, func(o wire.OrderSubmission) bool { return o.ReplacesDigest != "" }) {
		s.tx.PrefetchKeys(Orders, keys)
	}

	return err
}

// addOrder stores one order. A refusal is in the result, and has changed nothing.
func (s *submission) addOrder(sub *wire.OrderSubmission) (store.OrderResult, error) {
	r := s.machineRows[sub.MachineID]
	switch {
	case r == nil:
		return store.OrderResult{Err: store.ErrNotFound}, nil
	case r.Deleted != nil:
		return store.OrderResult{Err: &store.MachineDeletedError{Deleted: r.DeletedView()}}, nil
	}

	holder, err := orderByID(s.tx, sub.MachineID, sub.ID)
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return store.OrderResult{}, err
	}

	if holder != nil {
		yields, err := s.holderMustYieldID(holder, r)
		same := holder.ContentDigest == sub.ContentDigest && holder.VisibleTo(s.requester)
		switch {
		case err != nil:
			return store.OrderResult{}, err
		case same && !yields, same && holder.StateAt(s.now) == wire.OrderWaiting:
			return store.OrderResult{Order: holder, AlreadyStored: true}, nil
		case !yields:
			return store.OrderResult{Err: order.ErrIDTaken}, nil
		}
	}

	previous, err := s.existingBatchOrder(sub.MachineID)
	if err != nil {
		return store.OrderResult{}, err
	}
	if previous != nil && !s.mayRetry(previous) {
		return store.OrderResult{Err: order.ErrInBatch}, nil
	}

	o := order.New(sub, s.requester, r.Owner, s.now)
	o.AssignToSubmitter(s.batch.Submitter, s.requester)
	o.Extra.SubmitterTokenDigest, o.Extra.SubmitterLoginKey = s.tokenDigest, s.keyFingerprint

	err = s.checkLimitsAndEndStale(o)
	if errors.As(err, new(*order.QueueFullError)) {
		return store.OrderResult{Err: err}, nil
	}
	if err == nil && holder != nil {
		err = s.freeOrderID(holder.SeqNumber)
	}
	if err == nil && previous != nil {
		err = s.markRetried(previous.SeqNumber)
	}
	if err != nil {
		return store.OrderResult{}, err
	}

	return store.OrderResult{Order: o}, s.storeNewOrder(o, sub.SealedOrder)
}

// mayRetry reports whether the submission may replace a machine's earlier order in the same batch.
func (s *submission) mayRetry(previous *order.Order) bool {
	return s.RetryRound > previous.Extra.RetryRound && wire.IsEndedOrderState(previous.StateAt(s.now))
}

// existingBatchOrder returns the order that the batch has for a machine, or nil.
func (s *submission) existingBatchOrder(machine string) (*order.Order, error) {
	if s.batch.FirstOrderNumber == 0 {
		return nil, nil
	}
	return currentBatchOrder(s.tx, s.batch.FirstOrderNumber, machine)
}

// holderMustYieldID reports whether an order gives up its ID to this submission.
func (s *submission) holderMustYieldID(holder *order.Order, r *machine.Row) (bool, error) {
	if holder.SubmittedBy(s.requester) {
		return false, nil
	}

	var trusted order.TrustedSubmitters
	for _, fingerprint := range r.Reported.Signers {
		key, _, err := getRecord[keyRecord](s.tx, Keys, fingerprint)
		if err != nil {
			return false, err
		}
		if key.Person == holder.Submitter && holder.Submitter != s.requester.Person {
			trusted.IDHolderTrusted = true
		}
		trusted.NewcomerTrusted = trusted.NewcomerTrusted || key.Person == s.requester.Person
	}

	return holder.MustYieldID(s.requester, trusted, s.now), nil
}

// isRoundClosed reports whether the orders of this submission are stored as cancelled.
func (s *submission) isRoundClosed() bool {
	return s.batch.ClosedState != "" && s.RetryRound <= s.batch.RetryRound
}

// checkLimitsAndEndStale checks the limits for a new order. It then ends the machine's expired orders, and those that the new one
// replaces.
func (s *submission) checkLimitsAndEndStale(o *order.Order) error {
	all, err := OpenOrdersOf(s.tx, o.Machine)
	if err != nil {
		return err
	}

	var queue, over []order.QueueEntry
	usage := s.tx.QueueUsage(o.Submitter)
	for _, e := range all {
		if !e.Expired(s.now) {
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
	if !s.isRoundClosed() {
		if replaced, err = order.CheckLimitsAndReplaced(queue, o, s.requester, usage); err != nil {
			return err
		}
	}

	return errors.Join(
		s.core.changeAndPutOrders(s.tx, over, func(old *order.Order) []audit.Event { return old.Expire(s.now) }),
		s.core.changeAndPutOrders(s.tx, replaced, func(old *order.Order) []audit.Event {
			return old.EndWithoutReport(wire.OrderReplaced, s.requester.AuditActor, s.now)
		}))
}

// endIfWaiting reads an order that must make way, and ends it if it still waits. Afterwards, its batch knows that it has ended.
func (s *submission) endIfWaiting(number uint64) (*order.Order, error) {
	o, err := orderByNumberKey(s.tx, SeqKey(number))
	switch {
	case err != nil:
		return nil, err
	case !o.Ended():
		return o, s.core.putOrderStateChange(s.tx, o, o.EndAsCancelled(wire.OrderIDTaken, s.requester.AuditActor, s.now)...)
	case o.IsBatchCountStale():
		return o, s.core.putOrderStateChange(s.tx, o)
	}
	return o, nil
}

// freeOrderID frees the ID of another person's order. The record stays, so that its submitter can see what has happened.
func (s *submission) freeOrderID(number uint64) error {
	o, err := s.endIfWaiting(number)
	if err != nil {
		return err
	}
	o.RenameToFreeID()
	s.tx.putOrderAndExtra(o)
	return s.tx.Put(OrderIDs, orderIDKey(o.Machine, o.ID), SeqKey(number))
}

func (s *submission) markRetried(number uint64) error {
	o, err := s.endIfWaiting(number)
	if err != nil {
		return err
	}
	o.Extra.RetriedInLaterRound = true
	s.tx.putExtra(number, o.Extra)
	return nil
}

// storeNewOrder writes a new order, and creates the batch if this is its first one.
func (s *submission) storeNewOrder(o *order.Order, sealed []byte) error {
	t := s.tx
	s.lastOrderNumber++
	o.SeqNumber = s.lastOrderNumber
	number := SeqKey(o.SeqNumber)
	if s.batch.FirstOrderNumber == 0 {
		s.batch.FirstOrderNumber = o.SeqNumber
		t.batchCache.batches[o.SeqNumber] = s.batch
		t.Put(BatchIDs, batchIDKey(o.Submitter, s.BatchID), number)
		t.PrefetchPrefixes(BatchOrders, [][]byte{number})
		if err := t.putAboutAndRelease(s.batch, s.About); err != nil {
			return err
		}
	}

	targetKey := batchOrderKey(s.batch.FirstOrderNumber, o.Machine)
	events := s.batch.Add(o, s.BatchSubmission, t.Get(BatchOrders, targetKey) != nil, s.requester)
	events = append(events, o.SubmittedEvent(s.requester))
	t.Put(BatchOrders, targetKey, number)
	t.Put(OrderIDs, orderIDKey(o.Machine, o.ID), number)
	if s.batch.ClosedState == "" {
		t.Put(sealedOrderTable(o), number, sealed)
	} else {
		events = append(events, s.batch.WithdrawAfterClose(o, s.now)...)
	}

	if o.Extra.Release != nil {
		return s.storeReleaseOrder(o, events)
	}

	return errors.Join(s.core.putOrderStateChange(t, o, events...), s.core.refreshQueueSummary(t, o.Machine))
}
