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

// changeOrders applies a change to orders. If the change ends them, the caller must call refreshQueueSummary for their
// machines.
func (s *Core) changeOrders(t *tx, all []order.QueueEntry, change func(*order.Order) []audit.Event) error {
	prefetchOrders(t, entryKeys(all))
	for _, e := range all {
		o, err := orderAt(t.Tx, SeqKey(e.Number))
		if err != nil {
			return err
		}
		events := change(o)
		if err := s.putOrder(t, o, events...); err != nil {
			return err
		}
	}

	return nil
}

// endMachineOrders ends a machine's unfinished orders that match the predicate, and returns how many it ended.
func (s *Core) endMachineOrders(t *tx, machine string, is func(order.QueueEntry) bool, end func(*order.Order) []audit.Event) (int, error) {
	queue, err := QueueOf(t.Tx, machine)
	if queue = slices.DeleteFunc(queue, func(e order.QueueEntry) bool { return !is(e) }); err != nil || len(queue) == 0 {
		return 0, err
	}
	return len(queue), errors.Join(s.changeOrders(t, queue, end), s.refreshQueueSummary(t, machine))
}

// endOrdersOfMachines is like endMachineOrders for several machines.
func (s *Core) endOrdersOfMachines(t *tx, machines []string, is func(order.QueueEntry) bool, end func(*order.Order) []audit.Event) (total int, err error) {
	keys, err := prefetchQueues(t, machines)
	if err != nil {
		return 0, err
	}

	t.PrefetchKeys(Orders, keys)
	for _, machine := range slices.Compact(slices.Clone(machines)) {
		n, err := s.endMachineOrders(t, machine, is, end)
		if total += n; err != nil {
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
		if len(page) < orderPage {
			return nil
		}
		return sift()
	})
	if err == nil {
		err = sift()
	}

	return machines, err
}

// cancelLeftoverOrders cancels a person's waiting orders. Such orders remain if the plane was interrupted while locking
// or removing the person.
func (s *Core) cancelLeftoverOrders(t *tx, c store.PersonChange) (int, error) {
	machines, err := machinesWithOpenOrders(t, waitingOrdersOf(c.Name))
	if err != nil {
		return 0, err
	}
	return s.endOrdersOfMachines(t, machines, waitingOrdersOf(c.Name), cancelForLockout(c))
}

// orderPage is how many orders a search reads ahead.
const orderPage = 512

// cleanupGroupSize is the approximate number of orders or logs that one cleanup transaction handles.
const cleanupGroupSize = 200

// endMatchingOrders is like endMachineOrders for all machines. It searches in a read-only snapshot and writes in several small
// transactions, so that other changes do not have to wait long. Each transaction calls "selects" to get its
// predicate.
func (s *Core) endMatchingOrders(ctx context.Context, selects func(Reader) func(order.QueueEntry) bool,
	end func(*order.Order) []audit.Event) (total int, err error) {
	machines, err := view(ctx, s, func(t Reader) ([]string, error) { return machinesWithOpenOrders(t, selects(t)) })
	for group := range slices.Chunk(machines, cleanupGroupSize) {
		n, err := updateWithResult(ctx, s, func(t *tx) (int, error) { return s.endOrdersOfMachines(t, group, selects(t), end) })
		if total += n; err != nil {
			return total, err
		}
	}
	return total, err
}

// staticSelector adapts a predicate for endMatchingOrders. Use it if the predicate does not depend on the store.
func staticSelector(is func(order.QueueEntry) bool) func(Reader) func(order.QueueEntry) bool {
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
		if err := s.newBatchCache(t).fillSilenceInputs([]*order.Order{o}, now); err != nil {
			return nil, err
		}

		events, err := o.Cancel(by, code, o.IsSilent(now, s.backend.Epoch().OpenedAt), now)
		if err != nil || len(events) == 0 {
			return o, err
		}

		return o, errors.Join(s.putOrder(t, o, events...), s.refreshQueueSummary(t, machine))
	})
}

// transferOrders updates the orders of a machine that is being transferred. It cancels the waiting ones, or
// keeps them for the new owner if ch.KeepOrders is true. The new owner sees all orders that remain.
func (s *Core) transferOrders(t *tx, r *machine.Row, ch store.Change) error {
	if !ch.KeepOrders {
		_, err := s.endMachineOrders(t, r.ID, func(e order.QueueEntry) bool { return !e.Claimed },
			func(o *order.Order) []audit.Event {
				return o.EndWithoutReport(wire.OrderOwnerChanged, ch.By.Actor, ch.At)
			})
		if err != nil {
			return err
		}
	}

	owner, _, err := get[personRecord](t, Persons, r.Owner)
	if err != nil {
		return err
	}

	queue, err := QueueOf(t, r.ID)
	if err != nil {
		return err
	}

	return s.changeOrders(t, queue, func(o *order.Order) []audit.Event {
		o.Owner = r.Owner
		o.Extra.OwnedAt = order.Later(ch.At, owner.CreatedAt)
		if !ch.KeepOrders {
			o.Extra.Disowned = true
			t.Delete(sealedTable(o), SeqKey(o.Number)) // a planed without batches does not read Disowned
		}
		return nil
	})
}

// revocationCode returns the code for cancelling an order whose token or key was removed, and otherwise "".
func revocationCode(t Reader, submitter string, extra order.Extra) (string, error) {
	if extra.Token != "" && t.Get(Tokens, []byte(extra.Token)) == nil {
		return wire.OrderTokenRemoved, nil
	}
	if extra.Key == "" {
		return "", nil
	}
	key, _, err := get[keyRecord](t, Keys, extra.Key)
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
			if e.Claimed || (submitter != "" && e.Extra.EffectivePerson(e.Submitter) != submitter) {
				return false
			}
			code, _ := revocationCode(t, e.Submitter, e.Extra)
			return code != ""
		}
	}

	n, _ := s.endMatchingOrders(ctx, selects, func(o *order.Order) []audit.Event {
		if o.Extra.Token != "" {
			return o.EndWithoutReport(wire.OrderTokenRemoved, actor, now)
		}
		return o.EndWithoutReport(wire.OrderKeyRemoved, actor, now)
	})

	return n
}
