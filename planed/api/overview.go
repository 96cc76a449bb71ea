package api

import (
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// overview handles GET /v1/overview. It reads only the rows of machines that have unfinished orders.
func (a *API) overview(c *call) error {
	doc := wire.Overview{Schema: wire.SchemaOverview, GateRefused: a.gateRefused(), CannotWrite: a.Store.Stats().WriteError != ""}
	for _, add := range []func(*call, *wire.Overview) error{a.addMachines, a.addOrders, a.addStuck, a.addStragglers, a.addExpiring} {
		if err := add(c, &doc); err != nil {
			return err
		}
	}
	return c.answer(doc)
}

func (a *API) addMachines(c *call, doc *wire.Overview) error {
	all := a.selection()
	census, err := a.Store.Census(c.ctx(), all, "")
	doc.Machines = wire.MachineCounts(census.Counts)
	first := func(count int, sel store.Selection) (places []wire.MachinePlace) {
		if err == nil {
			sel.Policy, sel.Now = all.Policy, all.Now
			places, err = a.Store.FindMachines(c.ctx(), sel, wire.MachinePlace{}, min(count, wire.OverviewNames))
		}
		return places
	}
	doc.Silent = first(census.Silent, store.Selection{Lifecycle: wire.LifecycleUnknown})
	doc.Blocked = first(census.Blocked, store.Selection{Readiness: wire.Blocked})
	doc.Clones = first(census.Clones, store.Selection{CloneSuspected: true})
	doc.Never = first(census.Never, store.Selection{Presence: wire.Never})
	return err
}

func (a *API) addOrders(c *call, doc *wire.Overview) error {
	now := a.Now()
	orders, _, err := a.Store.Orders(c.ctx(), store.OrderFilter{Failed: true, EndedSince: now.Add(-24 * time.Hour), Limit: wire.MaxPage, Now: now}, c.by())
	doc.FailedOrders = len(orders)
	return err
}

func (a *API) addStuck(c *call, doc *wire.Overview) error {
	present := a.selection()
	present.Presence = wire.Present
	stuck := map[wire.MachinePlace]bool{}
	err := a.Store.OverdueOrders(c.ctx(), present, c.by(), func(o *order.Order, r *machine.Row) {
		m := a.view(r)
		if o.Stuck(&m, present.Now) {
			stuck[wire.MachinePlace{Name: m.Name, ID: m.ID}] = true
		}
	})
	places := slices.SortedFunc(maps.Keys(stuck), wire.MachinePlace.Compare)
	doc.StuckOrders = len(places)
	doc.Stuck = places[:min(len(places), wire.OverviewNames)]
	return err
}

func (a *API) addStragglers(c *call, doc *wire.Overview) error {
	doc.Stragglers = map[string]int{}
	for kind := range a.engines {
		s, err := a.Store.RotationState(c.ctx(), kind)
		if err != nil {
			return err
		}
		if s.Running() {
			tally, err := a.Store.Tally(c.ctx(), kind, s.Moved, s.Excluded())
			if err != nil {
				return err
			}
			doc.Stragglers[kind] = tally.Behind
		}
	}
	return nil
}
