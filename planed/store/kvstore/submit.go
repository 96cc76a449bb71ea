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
	ledger          *Core
	t               *tx
	by              machine.Requester
	now             time.Time
	batch           *order.Batch // its number is 0 until it has an order
	token, key      string       // see order.Extra
	lastOrderNumber uint64       // the highest number of an order
	since           int64        // see order.Release.Since; 0 until an order needs it
	rows            map[string]*machine.Row
}

// submit adds orders to a batch. If anyPacing is true, they join an existing batch whatever its pacing is.
func (s *Core) submit(ctx context.Context, sub *wire.BatchSubmission, anyPacing bool, by machine.Requester, now time.Time) ([]store.OrderResult, error) {
	return updateWithResult(ctx, s, func(t *tx) (results []store.OrderResult, err error) {
		own := *sub
		n := &submission{BatchSubmission: &own, ledger: s, t: t, now: now}
		if err := n.begin(by, anyPacing); err != nil {
			return nil, err
		}

		before := n.lastOrderNumber
		var orders []*order.Order
		for i := range sub.Orders {
			result, err := n.add(&sub.Orders[i])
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

		return results, t.cache.fillViewFields(orders, now)
	})
}

// begin checks the caller and the batch, and reads what the orders need.
func (n *submission) begin(by machine.Requester, anyPacing bool) (err error) {
	if n.by, err = n.t.verifyCaller(by); err != nil {
		return err
	}
	if err := n.readCredential(); err != nil {
		return err
	}

	cache := n.ledger.batchCacheOf(n.t)
	if n.batch, err = cache.byID(cmp.Or(n.OriginalSubmitter, by.Person), n.BatchID); err != nil {
		return err
	}

	switch ofColleague := n.OriginalSubmitter != "" && n.OriginalSubmitter != by.Person; {
	case ofColleague && !n.by.ManagesAll():
		return order.ErrNotYours
	case ofColleague && n.batch == nil:
		return store.ErrNotFound
	case !ofColleague && (n.batch == nil || !n.batch.SubmittedBy(n.by)):
		n.batch = order.NewBatch(n.BatchSubmission, n.by, n.now)
	}

	if anyPacing {
		n.Pacing = n.batch.Pacing
	}
	if err := n.batch.CheckSubmission(n.BatchSubmission); err != nil {
		return err
	}
	if err := cache.reviewInFlight(n.batch, n.now); err != nil {
		return err
	}

	n.lastOrderNumber = n.t.Counter(Orders)
	return n.prefetch()
}

// readCredential finds the token, or the key of the login, with which the person submits.
func (n *submission) readCredential() error {
	if n.by.Session.IsZero() {
		return nil
	}
	session, isSession, err := get[sessionRecord](n.t, Sessions, n.by.Session.Hex())
	if isSession {
		n.key = session.Key
	} else {
		n.token = n.by.Session.Hex()
	}
	return err
}

func (n *submission) prefetch() (err error) {
	var machines []string
	var ids, current [][]byte
	for _, o := range n.Orders {
		machines = append(machines, o.MachineID)
		ids = append(ids, orderKey(o.MachineID, o.ID))
		current = append(current, batchOrderKey(n.batch.Number, o.MachineID))
	}

	if n.rows, err = n.t.Machines(machines); err != nil {
		return err
	}

	prefetchTargets(n.t, OrderIDs, ids)
	if n.batch.Number != 0 {
		prefetchTargets(n.t, BatchOrders, current)
	}

	keys, err := prefetchQueues(n.t, slices.DeleteFunc(machines, func(id string) bool { return n.rows[id] == nil }))
	if n.batch.Release != nil || slices.ContainsFunc(n.Orders, func(o wire.OrderSubmission) bool { return o.ReplacesDigest != "" }) {
		n.t.PrefetchKeys(Orders, keys)
	}

	return err
}

// add stores one order. A refusal is in the result, and has changed nothing.
func (n *submission) add(sub *wire.OrderSubmission) (store.OrderResult, error) {
	r := n.rows[sub.MachineID]
	switch {
	case r == nil:
		return store.OrderResult{Err: store.ErrNotFound}, nil
	case r.Deleted != nil:
		return store.OrderResult{Err: &store.GoneError{Deleted: r.DeletedView()}}, nil
	}

	holder, err := orderByID(n.t, sub.MachineID, sub.ID)
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return store.OrderResult{}, err
	}

	if holder != nil {
		yields, err := n.mustYieldID(holder, r)
		same := holder.Content == sub.ContentDigest && holder.VisibleTo(n.by)
		switch {
		case err != nil:
			return store.OrderResult{}, err
		case same && (!yields || holder.StateAt(n.now) == wire.OrderWaiting):
			return store.OrderResult{Order: holder, AlreadyStored: true}, nil
		case !yields:
			return store.OrderResult{Err: order.ErrIDTaken}, nil
		}
	}

	previous, err := n.existingOrder(sub.MachineID)
	if err != nil {
		return store.OrderResult{}, err
	}
	if previous != nil && (n.RetryRound <= previous.Extra.Round || !wire.IsEndedOrderState(previous.StateAt(n.now))) {
		return store.OrderResult{Err: order.ErrInBatch}, nil
	}

	o := order.New(sub, n.by, r.Owner, n.now)
	o.AssignToSubmitter(n.batch.Submitter, n.by)
	o.Extra.Token, o.Extra.Key = n.token, n.key

	err = n.makeRoom(o)
	if errors.As(err, new(*order.QueueFullError)) {
		return store.OrderResult{Err: err}, nil
	}
	if err == nil && holder != nil {
		err = n.freeOrderID(holder.Number)
	}
	if err == nil && previous != nil {
		err = n.markRetried(previous.Number)
	}
	if err != nil {
		return store.OrderResult{}, err
	}

	return store.OrderResult{Order: o}, n.store(o, sub.SealedOrder)
}

// existingOrder returns the order that the batch has for a machine, or nil.
func (n *submission) existingOrder(machine string) (*order.Order, error) {
	if n.batch.Number == 0 {
		return nil, nil
	}
	return currentOrder(n.t, n.batch.Number, machine)
}

// mustYieldID reports whether an order gives up its ID to this submission.
func (n *submission) mustYieldID(holder *order.Order, r *machine.Row) (bool, error) {
	if holder.SubmittedBy(n.by) {
		return false, nil
	}

	var trusted order.TrustedSubmitters
	for _, fingerprint := range r.Reported.Signers {
		key, _, err := get[keyRecord](n.t, Keys, fingerprint)
		if err != nil {
			return false, err
		}
		trusted.HolderTrusted = trusted.HolderTrusted || (key.Person == holder.Submitter && holder.Submitter != n.by.Person)
		trusted.NewcomerTrusted = trusted.NewcomerTrusted || key.Person == n.by.Person
	}

	return holder.MustYieldID(n.by, trusted, n.now), nil
}

// isClosed reports whether the orders of this submission are stored as cancelled.
func (n *submission) isClosed() bool { return n.batch.Closed != "" && n.RetryRound <= n.batch.Round }

// makeRoom checks the limits for a new order. It then ends the machine's expired orders, and those that the new one
// replaces.
func (n *submission) makeRoom(o *order.Order) error {
	all, err := QueueOf(n.t, o.Machine)
	if err != nil {
		return err
	}

	var queue, over []order.QueueEntry
	usage := n.t.Usage(o.Submitter)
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
	if !n.isClosed() {
		if replaced, err = order.AdmitToQueue(queue, o, n.by, usage); err != nil {
			return err
		}
	}

	return errors.Join(
		n.ledger.changeOrders(n.t, over, func(old *order.Order) []audit.Event { return old.Expire(n.now) }),
		n.ledger.changeOrders(n.t, replaced, func(old *order.Order) []audit.Event {
			return old.EndWithoutReport(wire.OrderReplaced, n.by.Actor, n.now)
		}))
}

// endIfWaiting reads an order that must make way, and ends it if it still waits. Afterwards, its batch knows that it has ended.
func (n *submission) endIfWaiting(number uint64) (*order.Order, error) {
	o, err := orderAt(n.t, SeqKey(number))
	switch {
	case err != nil:
		return nil, err
	case !o.Ended():
		return o, n.ledger.putOrder(n.t, o, o.Withdraw(wire.OrderIDTaken, n.by.Actor, n.now)...)
	case o.IsBatchStale():
		return o, n.ledger.putOrder(n.t, o)
	}
	return o, nil
}

// freeOrderID frees the ID of another person's order. The record stays, so that its submitter can see what has happened.
func (n *submission) freeOrderID(number uint64) error {
	o, err := n.endIfWaiting(number)
	if err != nil {
		return err
	}
	o.GiveUpID()
	n.t.putRecords(o)
	return n.t.Put(OrderIDs, orderKey(o.Machine, o.ID), SeqKey(number))
}

func (n *submission) markRetried(number uint64) error {
	o, err := n.endIfWaiting(number)
	if err != nil {
		return err
	}
	o.Extra.Retried = true
	n.t.putExtra(number, o.Extra)
	return nil
}

// store writes a new order, and creates the batch if this is its first one.
func (n *submission) store(o *order.Order, sealed []byte) error {
	t := n.t
	n.lastOrderNumber++
	o.Number = n.lastOrderNumber
	number := SeqKey(o.Number)
	if n.batch.Number == 0 {
		n.batch.Number = o.Number
		t.cache.batches[o.Number] = n.batch
		t.Put(BatchIDs, batchKey(o.Submitter, n.BatchID), number)
		t.PrefetchPrefixes(BatchOrders, [][]byte{number})
		if err := t.putAbout(n.batch, n.About); err != nil {
			return err
		}
	}

	targetKey := batchOrderKey(n.batch.Number, o.Machine)
	events := n.batch.Add(o, n.BatchSubmission, t.Get(BatchOrders, targetKey) != nil, n.by)
	events = append(events, o.SubmittedEvent(n.by))
	t.Put(BatchOrders, targetKey, number)
	t.Put(OrderIDs, orderKey(o.Machine, o.ID), number)
	if n.batch.Closed == "" {
		t.Put(sealedTable(o), number, sealed)
	} else {
		events = append(events, n.batch.WithdrawOrder(o, n.now)...)
	}

	if o.Extra.Release != nil {
		return n.storeVersion(o, events)
	}

	return errors.Join(n.ledger.putOrder(t, o, events...), n.ledger.refreshQueueSummary(t, o.Machine))
}
