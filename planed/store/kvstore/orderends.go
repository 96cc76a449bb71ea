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

// changeAndPutOrders applies a change to orders. If the change ends them, the caller must call refreshQueueSummary for their
// machines.
func (s *Core) changeAndPutOrders(t *tx, all []order.QueueEntry, change func(*order.Order) []audit.Event) error {
	prefetchOrders(t, queueEntryOrderKeys(all))
	for _, e := range all {
		o, err := orderByNumberKey(t.Tx, SeqKey(e.OrderNumber))
		if err != nil {
			return err
		}
		events := change(o)
		if err := s.putOrderStateChange(t, o, events...); err != nil {
			return err
		}
	}

	return nil
}

// endMachineOrdersWhere ends a machine's unfinished orders that match the predicate, and returns how many it ended.
func (s *Core) endMachineOrdersWhere(t *tx, machine string, is func(order.QueueEntry) bool, end func(*order.Order) []audit.Event) (int, error) {
	queue, err := OpenOrdersOf(t.Tx, machine)
	if queue = slices.DeleteFunc(queue, func(e order.QueueEntry) bool { return !is(e) }); err != nil || len(queue) == 0 {
		return 0, err
	}
	return len(queue), errors.Join(s.changeAndPutOrders(t, queue, end), s.refreshQueueSummary(t, machine))
}

// endOrdersOfMachines is like endMachineOrdersWhere for several machines.
func (s *Core) endOrdersOfMachines(t *tx, machines []string, is func(order.QueueEntry) bool, end func(*order.Order) []audit.Event) (total int, err error) {
	keys, err := prefetchQueues(t, machines)
	if err != nil {
		return 0, err
	}

	t.PrefetchKeys(Orders, keys)
	for _, machine := range slices.Compact(slices.Clone(machines)) {
		n, err := s.endMachineOrdersWhere(t, machine, is, end)
		total += n
		if err != nil {
			return total, err
		}
	}

	return total, nil
}

// machinesWithOpenOrders returns the machine of each unfinished order that matches the predicate.
func machinesWithOpenOrders(t Reader, is func(order.QueueEntry) bool) (machines []string, err error) {
	var page []order.QueueEntry
	var pageMachines []string
	sift := func() error {
		err := attachExtras(t, page)
		for i, e := range page {
			if is(e) {
				machines = append(machines, pageMachines[i])
			}
		}
		page, pageMachines = page[:0], pageMachines[:0]
		return err
	}

	err = t.Scan(OpenOrders, Range{}, func(k, v []byte) error {
		machine, e, err := DecodeOpenOrder(k, v)
		if err != nil {
			return err
		}
		page, pageMachines = append(page, e), append(pageMachines, machine)
		if len(page) < orderPageSize {
			return nil
		}
		return sift()
	})
	if err == nil {
		err = sift()
	}

	return machines, err
}

// cancelWaitingOrdersOf cancels a person's waiting orders. Such orders remain if the plane was interrupted while locking
// or removing the person.
func (s *Core) cancelWaitingOrdersOf(t *tx, c store.PersonChange) (int, error) {
	machines, err := machinesWithOpenOrders(t, waitingOrderFilter(c.PersonName))
	if err != nil {
		return 0, err
	}
	return s.endOrdersOfMachines(t, machines, waitingOrderFilter(c.PersonName), lockoutCanceller(c))
}

// orderPageSize is how many orders a search reads ahead.
const orderPageSize = 512

// cleanupGroupSize is the approximate number of orders or logs that one cleanup transaction handles.
const cleanupGroupSize = 200

// endMatchingOrders is like endMachineOrdersWhere for all machines. It searches in a read-only snapshot and writes in several small
// transactions, so that other changes do not have to wait long. Each transaction calls "selects" to get its
// predicate.
func (s *Core) endMatchingOrders(ctx context.Context, selects func(Reader) func(order.QueueEntry) bool,
	end func(*order.Order) []audit.Event) (total int, err error) {
	machines, err := viewWithResult(ctx, s, func(t Reader) ([]string, error) { return machinesWithOpenOrders(t, selects(t)) })
	for group := range slices.Chunk(machines, cleanupGroupSize) {
		n, err := updateWithResult(ctx, s, func(t *tx) (int, error) { return s.endOrdersOfMachines(t, group, selects(t), end) })
		total += n
		if err != nil {
			return total, err
		}
	}
	return total, err
}

// staticOrderFilter adapts a predicate for endMatchingOrders. Use it if the predicate does not depend on the store.
func staticOrderFilter(is func(order.QueueEntry) bool) func(Reader) func(order.QueueEntry) bool {
	return func(Reader) func(order.QueueEntry) bool { return is }
}

// CancelOrder implements store.Orders.
func (s *Core) CancelOrder(ctx context.Context, machine, id, code string, by machine.Requester, now time.Time) (*order.Order, error) {
	return updateWithResult(ctx, s, func(t *tx) (*order.Order, error) {
		by, err := t.verifyCaller(by)
		if err != nil {
			return nil, err
		}

		o, err := orderByID(t.Tx, machine, id)
		if err != nil {
			return nil, err
		}
		if !o.VisibleTo(by) {
			return nil, store.ErrNotFound
		}

		// Use the cache of a snapshot, because a refused cancel must not write.
		if err := s.newSnapshotBatchCache(t).fillSilenceInputs([]*order.Order{o}, now); err != nil {
			return nil, err
		}

		events, err := o.Cancel(by, code, o.IsSilent(now, s.backend.Epoch().StoreOpenedAt), now)
		if err != nil || len(events) == 0 {
			return o, err
		}

		return o, errors.Join(s.putOrderStateChange(t, o, events...), s.refreshQueueSummary(t, machine))
	})
}

// cancelOrTransferOrders updates the orders of a machine that is being transferred. It cancels the waiting ones, or
// keeps them for the new owner if ch.KeepOrdersOnTransfer is true. The new owner sees all orders that remain.
func (s *Core) cancelOrTransferOrders(t *tx, r *machine.Row, ch store.MachineChange) error {
	if !ch.KeepOrdersOnTransfer {
		_, err := s.endMachineOrdersWhere(t, r.ID, func(e order.QueueEntry) bool { return !e.Claimed },
			func(o *order.Order) []audit.Event {
				return o.EndWithoutReport(wire.OrderOwnerChanged, ch.By.AuditActor, ch.At)
			})
		if err != nil {
			return err
		}
	}

	owner, _, err := getRecord[personRecord](t, Persons, r.Owner)
	if err != nil {
		return err
	}

	queue, err := OpenOrdersOf(t, r.ID)
	if err != nil {
		return err
	}

	return s.changeAndPutOrders(t, queue, func(o *order.Order) []audit.Event {
		o.MachineOwner = r.Owner
		o.Extra.OwnedAt = order.Later(ch.At, owner.CreatedAt)
		if !ch.KeepOrdersOnTransfer {
			o.Extra.DisownedByTransfer = true
			t.Delete(sealedOrderTable(o), SeqKey(o.SeqNumber)) // a planed without batches does not read DisownedByTransfer
		}
		return nil
	})
}

// revokedCredentialCode returns the code for cancelling an order whose token or key was removed, and otherwise "".
func revokedCredentialCode(t Reader, submitter string, extra order.Extra) (string, error) {
	if extra.SubmitterTokenDigest != "" && t.Get(Tokens, []byte(extra.SubmitterTokenDigest)) == nil {
		return wire.OrderTokenRemoved, nil
	}
	if extra.SubmitterLoginKey == "" {
		return "", nil
	}
	key, _, err := getRecord[keyRecord](t, Keys, extra.SubmitterLoginKey)
	if err != nil || key.Person == extra.EffectivePerson(submitter) {
		return "", err
	}
	return wire.OrderKeyRemoved, nil
}

// cancelRevokedOrders cancels the waiting orders whose token or key was removed, and returns how many it cancelled. An empty
// submitter selects all persons. It ignores errors, because ClaimOrder hands out no such order.
func (s *Core) cancelRevokedOrders(ctx context.Context, submitter, actor string, now time.Time) int {
	selects := func(t Reader) func(order.QueueEntry) bool {
		return func(e order.QueueEntry) bool {
			isOthers := submitter != "" && e.Extra.EffectivePerson(e.Submitter) != submitter
			if e.Claimed || isOthers {
				return false
			}
			code, _ := revokedCredentialCode(t, e.Submitter, e.Extra)
			return code != ""
		}
	}

	n, _ := s.endMatchingOrders(ctx, selects, func(o *order.Order) []audit.Event {
		if o.Extra.SubmitterTokenDigest != "" {
			return o.EndWithoutReport(wire.OrderTokenRemoved, actor, now)
		}
		return o.EndWithoutReport(wire.OrderKeyRemoved, actor, now)
	})

	return n
}
