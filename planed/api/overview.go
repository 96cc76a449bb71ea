package api

import (
	"context"
	"maps"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/attention"
	"fleet.example/fleet/planed/machine"
)

// getOverview handles GET /v1/overview.
func (a *API) getOverview(c *call) error {
	return c.respondOrFail(a.wholeOverview(c.ctx(), c.requester()))
}

func (a *API) wholeOverview(ctx context.Context, by machine.Requester) (wire.Overview, error) {
	return a.buildOverview(ctx, by, a.addMachineOverview, a.addFailedAndPausedBatches,
		a.addRotationOverview, a.addExpiringCertsAndTokens, a.addMachineSessionCounts, a.addUncopiedBackup)
}

// ServerAndKeysOverview returns the part of the overview that is about the server itself, and about keys.
func (a *API) ServerAndKeysOverview(ctx context.Context, by machine.Requester) (wire.Overview, error) {
	return a.buildOverview(ctx, by)
}

// NotifierOverview leaves out orders and certificates, which the notifier follows by itself.
func (a *API) NotifierOverview(ctx context.Context) (wire.Overview, error) {
	return a.buildOverview(ctx, machine.Requester{HasOwnerRole: true}, a.addMachineOverview, a.addRotationOverview)
}

// buildOverview returns the facts about the server, with further parts.
func (a *API) buildOverview(
	ctx context.Context, by machine.Requester, parts ...func(context.Context, machine.Requester, *wire.Overview) error,
) (wire.Overview, error) {
	doc := wire.Overview{Schema: wire.SchemaOverview, GateRefused: a.recentGateRefusals(), CannotWriteStore: a.Store.Stats().WriteError != ""}
	if a.AddServerHealth != nil {
		a.AddServerHealth(&doc)
	}

	if b := doc.Backup; b != nil {
		b.Overdue = b.At == nil || b.TakenBeforeRotation || a.Now().Sub(b.At.Time).Abs() > wire.BackupOverdueAfter
	}

	for _, add := range append(parts, a.addExpiringLoginKeys, a.addRollbackStatus) {
		if err := add(ctx, by, &doc); err != nil {
			return doc, err
		}
	}

	return doc, nil
}

func (a *API) attentionFinder(by machine.Requester) attention.Finder {
	return attention.Finder{Orders: a.Store, Policy: a.CheckInPolicy, By: by, Now: a.Now()}
}

func (a *API) addMachineOverview(ctx context.Context, by machine.Requester, doc *wire.Overview) error {
	finder := a.attentionFinder(by)
	all := a.allMachinesSelection()
	all.Now = finder.Now

	stats, err := a.Store.MachineStats(ctx, all, "")
	if err != nil {
		return err
	}

	doc.Machines = wire.MachineCounts(stats.Counts)
	if doc.Concerns, err = finder.MachineConcerns(ctx, a.Store, stats, wire.MaxOverviewNames); err != nil {
		return err
	}

	for _, concern := range doc.Concerns {
		switch concern.Kind {
		case wire.ConcernBlocked:
			doc.Blocked = concern.FirstMachines
		case wire.ConcernClone:
			doc.SuspectedClones = concern.FirstMachines
		case wire.ConcernNever:
			doc.NeverCheckedIn = concern.FirstMachines
		case wire.ConcernStuck:
			doc.StuckOrderMachines, doc.Stuck = concern.Count, concern.FirstMachines
		}
	}

	// Like its count, this list includes the machines that are allowed to be silent.
	all.Lifecycle = wire.LifecycleUnknown
	doc.Silent, err = a.Store.FindMachines(ctx, all, wire.MachineSortKey{}, min(stats.Silent, wire.MaxOverviewNames))
	return err
}

func (a *API) addFailedAndPausedBatches(ctx context.Context, by machine.Requester, doc *wire.Overview) error {
	finder := a.attentionFinder(by)
	var err error
	doc.FailedOrders, doc.FailedBatches, err = finder.FailedBatches(ctx, a.Store)
	if err != nil {
		return err
	}
	doc.PausedBatches, err = finder.PausedBatches(ctx)
	return err
}

func (a *API) addRotationOverview(ctx context.Context, _ machine.Requester, doc *wire.Overview) error {
	doc.Stragglers = map[string]int{}
	for _, kind := range slices.Sorted(maps.Keys(a.rotationEngines)) {
		s, err := a.Store.RotationState(ctx, kind)
		if err != nil {
			return err
		}
		if s.AcceptsRetiredValue() {
			doc.UndoneRotations = append(doc.UndoneRotations, kind)
		}

		if s.Running() {
			tally, err := a.Store.TallyMachinesByVersion(ctx, kind, s.HasTargetValue, s.Excluded())
			if err != nil {
				return err
			}
			doc.Stragglers[kind] = tally.Behind
		}
	}

	return nil
}

func (a *API) addMachineSessionCounts(ctx context.Context, _ machine.Requester, doc *wire.Overview) error {
	selection := a.allMachinesSelection()
	selection.Blocker = machine.SessionsIndexCode
	selection.Presence = wire.Present
	found, err := a.Store.FindMachines(ctx, selection, wire.MachineSortKey{}, wire.MaxMachineSessions)
	for _, key := range found {
		if row, err := a.Store.Machine(ctx, key.ID); err == nil { // it may have been deleted just now
			doc.SessionsNeedingUser = append(doc.SessionsNeedingUser,
				wire.MachineSessions{Name: key.Name, ID: key.ID, Counts: wire.SessionCountsFromFacts(row.Reported.Facts)})
		}
	}
	return err
}
