package api

import (
	"context"
	"maps"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/attention"
	"fleet.example/fleet/planed/machine"
)

// overview handles GET /v1/overview.
func (a *API) overview(c *call) error { return c.answerOr(a.wholeOverview(c.ctx(), c.by())) }

func (a *API) wholeOverview(ctx context.Context, by machine.By) (wire.Overview, error) {
	return a.gather(ctx, by, a.addMachines, a.addOrders, a.addRotations, a.addExpiring, a.addSessions)
}

// ServerOverview returns the part of the overview that is about the server itself, and about keys.
func (a *API) ServerOverview(ctx context.Context, by machine.By) (wire.Overview, error) {
	return a.gather(ctx, by)
}

// NotifierOverview leaves out orders and certificates, which the notifier follows by itself.
func (a *API) NotifierOverview(ctx context.Context) (wire.Overview, error) {
	return a.gather(ctx, machine.By{Owner: true}, a.addMachines, a.addRotations)
}

// gather returns the facts about the server, with further parts.
func (a *API) gather(ctx context.Context, by machine.By, parts ...func(context.Context, machine.By, *wire.Overview) error) (wire.Overview, error) {
	doc := wire.Overview{Schema: wire.SchemaOverview, GateRefused: a.gateRefused(), CannotWrite: a.Store.Stats().WriteError != ""}
	if a.AddHostFacts != nil {
		a.AddHostFacts(&doc)
	}

	if b := doc.Backup; b != nil {
		b.Overdue = b.At == nil || b.BeforeRotation || a.Now().Sub(b.At.Time).Abs() > wire.BackupOverdueAfter
	}

	for _, add := range append(parts, a.addExpiringKeys, a.addRollback) {
		if err := add(ctx, by, &doc); err != nil {
			return doc, err
		}
	}

	return doc, nil
}

func (a *API) finder(by machine.By) attention.Finder {
	return attention.Finder{Orders: a.Store, Policy: a.Policy, By: by, Now: a.Now()}
}

func (a *API) addMachines(ctx context.Context, by machine.By, doc *wire.Overview) error {
	finder := a.finder(by)
	all := a.selection()
	all.Now = finder.Now

	stats, err := a.Store.MachineStats(ctx, all, "")
	if err != nil {
		return err
	}

	doc.Machines = wire.MachineCounts(stats.Counts)
	if doc.Concerns, err = finder.Concerns(ctx, a.Store, stats, wire.MaxOverviewNames); err != nil {
		return err
	}

	for _, concern := range doc.Concerns {
		switch concern.Kind {
		case wire.ConcernBlocked:
			doc.Blocked = concern.FirstMachines
		case wire.ConcernClone:
			doc.Clones = concern.FirstMachines
		case wire.ConcernNever:
			doc.Never = concern.FirstMachines
		case wire.ConcernStuck:
			doc.StuckOrders, doc.Stuck = concern.Count, concern.FirstMachines
		}
	}

	// Like its count, this list includes the machines that are allowed to be silent.
	all.Lifecycle = wire.LifecycleUnknown
	doc.Silent, err = a.Store.FindMachines(ctx, all, wire.MachineSortKey{}, min(stats.Silent, wire.MaxOverviewNames))
	return err
}

func (a *API) addOrders(ctx context.Context, by machine.By, doc *wire.Overview) error {
	finder := a.finder(by)
	var err error
	doc.FailedOrders, doc.FailedBatches, err = finder.FailedBatches(ctx, a.Store)
	if err != nil {
		return err
	}
	doc.PausedBatches, err = finder.PausedBatches(ctx)
	return err
}

func (a *API) addRotations(ctx context.Context, _ machine.By, doc *wire.Overview) error {
	doc.Stragglers = map[string]int{}
	for _, kind := range slices.Sorted(maps.Keys(a.engines)) {
		s, err := a.Store.RotationState(ctx, kind)
		if err != nil {
			return err
		}
		if s.Revived() {
			doc.UndoneRotations = append(doc.UndoneRotations, kind)
		}

		if s.Running() {
			tally, err := a.Store.Tally(ctx, kind, s.Moved, s.Excluded())
			if err != nil {
				return err
			}
			doc.Stragglers[kind] = tally.Behind
		}
	}

	return nil
}

func (a *API) addSessions(ctx context.Context, _ machine.By, doc *wire.Overview) error {
	selection := a.selection()
	selection.Blocker = machine.TermSessions
	selection.Presence = wire.Present
	found, err := a.Store.FindMachines(ctx, selection, wire.MachineSortKey{}, wire.MaxMachineSessions)
	for _, key := range found {
		if row, err := a.Store.Machine(ctx, key.ID); err == nil { // it may have been deleted just now
			doc.Sessions = append(doc.Sessions, wire.MachineSessions{Name: key.Name, ID: key.ID, Counts: wire.SessionCountsOf(row.Reported.Facts)})
		}
	}
	return err
}
