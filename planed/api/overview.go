package api

import (
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/attention"
)

// overview handles GET /v1/overview.
func (a *API) overview(c *call) error {
	doc := wire.Overview{Schema: wire.SchemaOverview, GateRefused: a.gateRefused(), CannotWrite: a.Store.Stats().WriteError != ""}
	for _, add := range []func(*call, *wire.Overview) error{a.addMachines, a.addOrders, a.addStragglers, a.addExpiring, a.addBackup} {
		if err := add(c, &doc); err != nil {
			return err
		}
	}
	return c.answer(doc)
}

func (a *API) survey(c *call) attention.Survey {
	return attention.Survey{Orders: a.Store, Policy: a.Policy, By: c.by(), Now: a.Now()}
}

func (a *API) addMachines(c *call, doc *wire.Overview) error {
	survey := a.survey(c)
	all := a.selection()
	all.Now = survey.Now
	census, err := a.Store.Census(c.ctx(), all, "")
	if err != nil {
		return err
	}
	doc.Machines = wire.MachineCounts(census.Counts)
	if doc.Concerns, err = survey.Concerns(c.ctx(), a.Store, census, wire.OverviewNames); err != nil {
		return err
	}
	for _, concern := range doc.Concerns {
		switch concern.Kind {
		case wire.ConcernBlocked:
			doc.Blocked = concern.First
		case wire.ConcernClone:
			doc.Clones = concern.First
		case wire.ConcernNever:
			doc.Never = concern.First
		case wire.ConcernStuck:
			doc.StuckOrders, doc.Stuck = concern.Count, concern.First
		}
	}
	// Like its count, this list includes the machines that are allowed to be silent.
	all.Lifecycle = wire.LifecycleUnknown
	doc.Silent, err = a.Store.FindMachines(c.ctx(), all, wire.MachinePlace{}, min(census.Silent, wire.OverviewNames))
	return err
}

func (a *API) addOrders(c *call, doc *wire.Overview) error {
	survey := a.survey(c)
	var err error
	doc.FailedOrders, doc.FailedBatches, err = survey.FailedBatches(c.ctx(), a.Store)
	if err != nil {
		return err
	}
	doc.PausedBatches, err = survey.PausedBatches(c.ctx())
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
