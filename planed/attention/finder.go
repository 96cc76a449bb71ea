package attention

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// OrderStore is the part of the plane's store that Finder.MachinesWithStuckOrders, EachUnresolvedFailure and PausedBatches read.
type OrderStore interface {
	Epoch() machine.Epoch
	Orders(ctx context.Context, f store.OrderFilter, by machine.Requester) ([]*order.Order, uint64, error)
	EachOverdueOrder(ctx context.Context, sel store.Selection, by machine.Requester, f func(*order.Order, *machine.Row)) error
	Batches(ctx context.Context, f store.BatchFilter, by machine.Requester) ([]wire.Batch, error)
}

// Finder finds what needs attention at one moment. It considers only the orders and batches that By may see.
type Finder struct {
	Orders OrderStore
	Policy machine.Policy
	By     machine.Requester
	Now    time.Time
}

func (f Finder) withPolicyAndTime(sel store.Selection) store.Selection {
	sel.Policy, sel.Now = f.Policy, f.Now
	return sel
}

// MachineConcerns returns each kind of concern that a machine has, with up to "names" machines. The result is never nil. The
// stats must count all machines.
func (f Finder) MachineConcerns(ctx context.Context, lists store.Lists, stats store.MachineStats, names int) ([]wire.Concern, error) {
	inState := map[string]int{wire.ConcernSilent: stats.Silent, wire.ConcernDown: stats.Stopped, wire.ConcernBlocked: stats.Blocked,
		wire.ConcernClone: stats.SuspectedClones, wire.ConcernNever: stats.NeverCheckedIn}
	concerns := []wire.Concern{}
	for _, kind := range IndexedConcernKinds {
		atMost := inState[kind.Name]
		if code := kind.MachineConcern.BlockerFilter; code != "" {
			atMost = stats.MachinesByBlocker[code]
		}
		if atMost == 0 {
			continue
		}

		c, err := f.findConcern(ctx, lists, kind.Name, atMost, names)
		if err != nil {
			return nil, err
		}
		if c.Count > 0 {
			concerns = append(concerns, c)
		}
	}

	stuck, err := f.MachinesWithStuckOrders(ctx)
	if len(stuck) > 0 {
		concerns = append(concerns, concernOf(wire.ConcernStuck, stuck, len(stuck), names))
	}

	return concerns, err
}

func concernOf(kind string, keys []wire.MachineSortKey, count, names int) wire.Concern {
	return wire.Concern{Kind: kind, Count: count, FirstMachines: keys[:min(len(keys), names)]}
}

// findConcern reads the rows of only those machines that may have an excuse.
func (f Finder) findConcern(ctx context.Context, lists store.Lists, kind string, count, names int) (wire.Concern, error) {
	sel := f.withPolicyAndTime(CandidateSelection(kind))
	if kind == wire.ConcernDown {
		down, err := machinesWhere(ctx, lists, sel, func(r *machine.Row) bool { return IsOverdueAfterStop(r, f.Now) })
		return concernOf(kind, down, len(down), names), err
	}

	if kind == wire.ConcernMTLS { // a laptop may be behind any firewall while it is allowed to be away
		cutOff, err := machinesWhere(ctx, lists, sel, func(r *machine.Row) bool { return RemainingAllowedAbsence(r, f.Now) == 0 })
		return concernOf(kind, cutOff, len(cutOff), names), err
	}

	excused := map[wire.MachineSortKey]bool{}
	if kind == wire.ConcernSilent {
		if err := f.addWithinAllowedSilence(ctx, lists, sel, excused); err != nil {
			return wire.Concern{}, err
		}

		for _, code := range machine.CausesOfAbsence { // these machines have a concern of their own
			explained := sel
			explained.Blocker = code
			keys, err := lists.FindMachines(ctx, explained, wire.MachineSortKey{}, math.MaxInt)
			if err != nil {
				return wire.Concern{}, err
			}
			for _, key := range keys {
				excused[key] = true
			}
		}
	}

	first, err := lists.FindMachines(ctx, sel, wire.MachineSortKey{}, names+len(excused))
	first = slices.DeleteFunc(first, func(p wire.MachineSortKey) bool { return excused[p] })
	return concernOf(kind, first, count-len(excused), names), err
}

// addWithinAllowedSilence adds the selected machines that are within their allowed silence to the set.
func (f Finder) addWithinAllowedSilence(ctx context.Context, lists store.Lists, sel store.Selection, set map[wire.MachineSortKey]bool) error {
	const prefix = naming.SilenceLabel + "="
	labels, err := lists.CompleteLabels(ctx, prefix, store.MaxGroups)
	if err != nil {
		return err
	}

	for _, label := range labels {
		sel.Labels = wire.Selector{{Key: naming.SilenceLabel, Value: label[len(prefix):]}}
		asleep, err := machinesWhere(ctx, lists, sel, func(r *machine.Row) bool { return RemainingAllowedAbsence(r, f.Now) > 0 })
		if err != nil {
			return err
		}
		for _, key := range asleep {
			set[key] = true
		}
	}

	return nil
}

// machinesWhere returns the selected machines whose rows pass a test, sorted by name.
func machinesWhere(ctx context.Context, lists store.Lists, sel store.Selection, test func(*machine.Row) bool) (found []wire.MachineSortKey, err error) {
	keys, err := lists.FindMachines(ctx, sel, wire.MachineSortKey{}, math.MaxInt)
	if err != nil {
		return nil, err
	}
	err = lists.ReadMachines(ctx, sel, keys, func(r *machine.Row) error {
		if test(r) {
			found = append(found, wire.MachineSortKey{Name: r.Name, ID: r.ID})
		}
		return nil
	})
	return found, err
}

// MachinesWithStuckOrders returns the machines that are present, but whose orders do not proceed, sorted by name.
func (f Finder) MachinesWithStuckOrders(ctx context.Context) ([]wire.MachineSortKey, error) {
	stuck := map[wire.MachineSortKey]bool{}
	err := f.Orders.EachOverdueOrder(ctx, f.withPolicyAndTime(store.Selection{Presence: wire.Present}), f.By, func(o *order.Order, r *machine.Row) {
		if m := r.View(f.Policy, f.Orders.Epoch(), f.Now); o.IsStuck(&m, f.Now) {
			stuck[wire.MachineSortKey{Name: m.Name, ID: m.ID}] = true
		}
	})
	return slices.SortedFunc(maps.Keys(stuck), wire.MachineSortKey.Compare), err
}

// EachUnresolvedFailure calls visit() for each failed order that needs attention, the latest first.
func (f Finder) EachUnresolvedFailure(ctx context.Context, visit func(*order.Order)) error {
	filter := store.OrderFilter{Unresolved: true, Limit: wire.MaxPageSize, Now: f.Now}
	for {
		page, next, err := f.Orders.Orders(ctx, filter, f.By)
		for _, o := range page {
			visit(o)
		}
		if err != nil || next == 0 {
			return err
		}
		filter.BeforeNumber = next
	}
}

// MachineStore is the part of the store from which FailedBatches takes the names of machines.
type MachineStore interface {
	MachinesByID(ctx context.Context, ids []string) (map[string]*machine.Row, error)
}

// FailedBatches returns wire.Overview.FailedOrders and FailedBatches.
func (f Finder) FailedBatches(ctx context.Context, from MachineStore) (orders int, batches []wire.FailedBatch, _ error) {
	var machines []string
	err := f.EachUnresolvedFailure(ctx, func(o *order.Order) {
		orders++
		i := slices.IndexFunc(batches, func(b wire.FailedBatch) bool { return b.Submitter == o.Submitter && b.ID == o.BatchOrID() })
		if i < 0 && len(batches) == wire.MaxOverviewNames {
			return
		}

		if i < 0 {
			i = len(batches)
			batches = append(batches, wire.FailedBatch{
				Submitter:      o.Submitter,
				ID:             o.BatchOrID(),
				IsSingleOrders: o.Extra.Batch == "",
				Kind:           o.Extra.Kind,
				Release:        o.Extra.Release,
			})
		}

		b := &batches[i]
		b.Count++
		b.EndedAt.Time = order.Later(b.EndedAt.Time, o.EndedOrExpiredAt(f.Now))
		if o.Code == wire.OrderNotAllowed {
			b.NotAllowed++
		}
		if o.LacksFetchedFiles {
			b.LackFetchedFiles++
		}

		if o.IsVoidedByRestore() {
			b.VoidedByRestore++
		}
		if o.RetryPending {
			b.Retrying++
		}

		if len(b.FirstMachines) < wire.MaxOverviewNames {
			b.FirstMachines = append(b.FirstMachines, wire.MachineSortKey{ID: o.Machine})
			machines = append(machines, o.Machine)
		}
	})
	if err != nil || orders == 0 {
		return 0, nil, err
	}

	rows, err := from.MachinesByID(ctx, machines)
	for _, b := range batches {
		for i, key := range b.FirstMachines {
			if r := rows[key.ID]; r != nil {
				b.FirstMachines[i].Name = r.Name
			}
		}
		slices.SortFunc(b.FirstMachines, wire.MachineSortKey.Compare)
	}

	return orders, batches, err
}

// PausedBatches returns the batches that wait for silent machines, the latest first.
func (f Finder) PausedBatches(ctx context.Context) ([]wire.Batch, error) {
	return f.Orders.Batches(ctx, store.BatchFilter{Paused: true, Limit: wire.MaxPausedBatches, Now: f.Now}, f.By)
}
