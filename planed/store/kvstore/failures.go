package kvstore

import (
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

// keepUnresolvedFailures applies store.OrderFilter.Unresolved to failed orders.
func keepUnresolvedFailures(t Reader, failed []*order.Order, now time.Time) (open []*order.Order, err error) {
	failed = slices.DeleteFunc(failed, func(o *order.Order) bool { return o.Extra.FailureResolved || !o.NeedsAttention(now) })
	if len(failed) == 0 {
		return nil, nil
	}

	rows, err := t.Machines(uniqueMachineIDs(failed))
	if err != nil {
		return nil, err
	}

	failed = slices.DeleteFunc(failed, func(o *order.Order) bool { return o.IsResultOutdatedOn(rows[o.Machine]) })
	var versions [][]byte
	for _, o := range failed {
		if o.Extra.Release != nil {
			versions = append(versions, releaseOrderKey(o.Extra))
		}
	}

	prefetchIndexedOrders(t, ReleaseOrders, versions)
	for _, o := range failed {
		latest, err := latestAttempt(t, o)
		if err != nil {
			return nil, err
		}
		if latest == nil {
			continue
		}
		wasRetried := latest.SeqNumber != o.SeqNumber
		if wasRetried && (latest.Succeeded() || latest.NeedsAttention(now)) {
			continue
		}
		o.RetryPending = !wire.IsEndedOrderState(latest.StateAt(now))
		open = append(open, o)
	}

	return open, nil
}

// latestAttempt returns the last order that has tried the same work on the machine, which can be o itself. It returns nil if
// the machine no longer needs the order's version, or if the record of the last attempt is deleted.
func latestAttempt(t Reader, o *order.Order) (*order.Order, error) {
	if o.Extra.Release == nil {
		if o.Extra.RetriedInLaterRound {
			return currentBatchOrder(t, o.Extra.BatchNumber, o.Machine)
		}
		return o, nil
	}

	number := t.Get(ReleaseOrders, releaseOrderKey(o.Extra))
	if number == nil {
		return nil, nil
	}

	latest, err := orderByNumberKey(t, number)
	if errors.Is(err, store.ErrNotFound) {
		return nil, nil
	}

	return latest, err
}

// resolveSupersededFailures resolves the failed updates of an agent or a list that a later update has made good, and the failures
// that a batch corrects (see wire.IsCorrectionOf). Any submitter can claim either, so a limited person's order resolves
// nothing of others.
func (t *tx) resolveSupersededFailures(success *order.Order, now time.Time) error {
	person, _, err := getRecord[personRecord](t, Persons, success.Extra.EffectivePerson(success.Submitter))
	if err != nil {
		return err
	}

	numbers, err := indexNumbersWithPrefix(t, OrderIDs, []byte(success.Machine))
	if err != nil {
		return err
	}

	earlier, err := ordersByNumber(t, slices.DeleteFunc(numbers, func(n uint64) bool { return n >= success.SeqNumber }))
	for _, o := range earlier {
		counts := person.toPerson("").Role != wire.RoleLimited || o.Submitter == success.Submitter
		updates := o.UpdatesAgentOrMembers() && o.Extra.Kind == success.Extra.Kind
		isSuperseded := updates || wire.IsCorrectionOf(success.Extra.Batch, o.Extra.Batch)
		failed := o.Failed(now) || o.IsVoidedByRestore()
		unresolved := failed && !o.Extra.FailureResolved
		if counts && isSuperseded && unresolved {
			o.Extra.FailureResolved = true
			t.putOrderAndExtra(o)
		}
	}

	return err
}

// resolveEarlierJobFailures resolves the failures of a recurring job on the machine where it has now succeeded. It stops at
// the job's previous success, which has resolved the rest, so that a frequent job does not read its whole history each
// time.
func (t *tx) resolveEarlierJobFailures(success *order.Order, now time.Time) error {
	numbers, err := indexNumbersWithPrefix(t, OrderIDs, []byte(success.Machine))
	if err != nil {
		return err
	}

	numbers = slices.DeleteFunc(numbers, func(n uint64) bool { return n >= success.SeqNumber })
	slices.Sort(numbers)
	slices.Reverse(numbers)

	for page := range slices.Chunk(numbers, minCandidates) {
		earlier, err := ordersByNumber(t, page)
		if err != nil {
			return err
		}

		reachedSuccess := false
		for _, o := range earlier {
			if !o.IsSameRecurringJob(success) {
				continue
			}
			reachedSuccess = reachedSuccess || o.SucceededWithFiles()
			if o.NeedsAttention(now) && !o.Extra.FailureResolved {
				o.Extra.FailureResolved = true
				t.putOrderAndExtra(o)
			}
		}

		if reachedSuccess {
			break
		}
	}

	return nil
}

// DismissFailedOrders implements store.Orders.
func (s *Core) DismissFailedOrders(ctx context.Context, d wire.Dismissal, by machine.Requester, now time.Time) (count int, _ error) {
	filter := store.OrderFilter{Unresolved: true, Machine: d.MachineID, Limit: cleanupGroupSize, Now: now}
	for {
		page, next, err := s.Orders(ctx, filter, by)
		if err != nil {
			return count, err
		}

		var numbers []uint64
		for _, o := range page {
			isInBatch := o.Submitter == d.Submitter && o.BatchOrID() == d.BatchID
			if d.All || isInBatch {
				numbers = append(numbers, o.SeqNumber)
			}
		}

		if len(numbers) > 0 {
			n, err := updateWithResult(ctx, s, func(t *tx) (int, error) { return t.dismissFailedOrders(numbers, by, now) })
			if err != nil {
				return count, err
			}
			count += n
		}

		if next == 0 {
			return count, nil
		}
		filter.BeforeNumber = next
	}
}

// dismissFailedOrders reads the orders again, because they can have changed since the search.
func (t *tx) dismissFailedOrders(numbers []uint64, by machine.Requester, now time.Time) (int, error) {
	by, err := t.verifyCaller(by)
	if err != nil {
		return 0, err
	}

	orders, err := ordersByNumber(t, numbers)
	if err != nil {
		return 0, err
	}

	var events []audit.Event
	for _, o := range orders {
		if o.VisibleTo(by) && o.NeedsAttention(now) && !o.Extra.FailureResolved {
			events = append(events, o.DismissFailure(by, now))
			t.putOrderAndExtra(o)
		}
	}

	return len(events), t.AppendAudit(events...)
}
