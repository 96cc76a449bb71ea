package kvstore

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// EachOverdueOrder implements store.Orders.
func (s *Core) EachOverdueOrder(ctx context.Context, sel store.Selection, by machine.Requester, f func(*order.Order, *machine.Row)) error {
	machines, err := viewWithResult(ctx, s, queuedMachines)
	if err != nil {
		return err
	}

	for group := range slices.Chunk(machines, orderPageSize) {
		var overdue []*order.Order
		var rows map[string]*machine.Row
		err := s.backend.View(ctx, func(t Reader) (err error) {
			if rows, err = t.Machines(group); err != nil {
				return err
			}
			epoch := s.backend.Epoch()
			maps.DeleteFunc(rows, func(_ string, r *machine.Row) bool { return !sel.Matches(r, epoch) })
			overdue, err = s.overdueOrdersOn(t, slices.Collect(maps.Keys(rows)), by, sel.Now)
			return err
		})
		if err != nil {
			return err
		}

		for _, o := range overdue {
			f(o, rows[o.Machine])
		}
	}

	return nil
}

// queuedMachines returns up to store.MaxOverdue machines that have unfinished orders.
func queuedMachines(t Reader) (machines []string, err error) {
	err = EachOpenOrder(t, "", func(id string, _ order.QueueEntry) error {
		if len(machines) == store.MaxOverdue {
			return errStopScan
		}
		if len(machines) == 0 || machines[len(machines)-1] != id {
			machines = append(machines, id)
		}
		return nil
	})
	if errors.Is(err, errStopScan) {
		err = nil
	}

	return machines, err
}

func (s *Core) overdueOrdersOn(t Reader, machines []string, by machine.Requester, now time.Time) (overdue []*order.Order, err error) {
	if by, err = withPersonCreatedAt(t, by); err != nil {
		return nil, err
	}

	keys, err := prefetchQueues(t, machines)
	if err != nil {
		return nil, err
	}

	t.PrefetchKeys(Orders, keys)
	for _, key := range keys {
		o, err := orderByNumberKey(t, key)
		if err != nil {
			return nil, err
		}
		if o.HasWaitedTooLong(now) && o.VisibleTo(by) {
			overdue = append(overdue, o)
		}
	}

	return overdue, s.newSnapshotBatchCache(t).fillViewFields(overdue, now)
}
