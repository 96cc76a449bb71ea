package release

import (
	"context"
	"slices"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// syncRun is the sync of one release. It first plans all cancellations and batches, and then applies them.
type syncRun struct {
	*Snapshot
	release *history.Release
	opts    SyncOptions

	preview  Plan
	syncPlan planner.SyncPlan
	batches  []*preparedDelivery
}

// syncOne syncs one release. If planning fails partway, it still applies what was planned, so that a problem in one
// ring does not stop the other rings.
func (s *Snapshot) syncOne(ctx context.Context, r *history.Release, opts SyncOptions) ([]SyncResult, error) {
	run := &syncRun{Snapshot: s, release: r, opts: opts}
	run.preview.Version.Name = r.Name
	problem := run.makePlan(ctx)
	if slices.Contains(opts.ChangedLabelKeys, releasestate.FreezeLabel) {
		run.preview.Hints = append(run.preview.Hints, planner.RejoinAfterHotfixSteps(r, run.syncPlan.Machines)...)
	}
	if opts.OnPreview != nil {
		opts.OnPreview(&run.preview.Preview)
	}

	writes := problem == nil && !s.client.DryRun
	hasMachines := len(run.syncPlan.Machines) > 0
	if writes && hasMachines {
		problem = s.sender.storeCopiesForJobs(ctx, r, run.syncPlan.Machines)
	}

	steps, err := run.apply(ctx)
	if err == nil {
		err = problem
	}
	if err != nil || !writes {
		return steps, err
	}

	switch {
	case opts.OnlyMachines == nil:
		err = s.shelf.StoreVerdictsAndPrune(ctx, r, s.depotUsage(ctx))
	case hasMachines: // a new machine often replaces a canary, whose result stops counting once it is deleted
		err = s.shelf.StoreMissingVerdicts(ctx, r)
	}
	if opts.PruneOnPartialSync && err == nil {
		s.shelf.PruneIfDue(ctx, r)
	}

	return steps, err
}

// makePlan fetches what the planner needs beyond the release itself, runs it, and prepares the resulting batches.
func (s *syncRun) makePlan(ctx context.Context) (problem error) {
	r := s.release
	moves, moveErr := planner.FindEntryMoves(r, s.opts.SyncRequest, s.sender.entrySetReader(ctx, r))
	p := planner.New(r, s.opts.SyncRequest)
	p.EntryMovesByMachine = moves
	if p.PlaneViewByMachine, problem = s.fetchPlaneNamesAndLabels(ctx, p.MachinesToCrossCheck()); problem != nil {
		return problem
	}

	for _, content := range p.ReplacementsForMoves() {
		if moveErr = s.storeEntryRevision(ctx, r, content); moveErr != nil {
			break
		}
	}

	s.syncPlan, problem = p.PlanSync()
	defer p.CompletePreview(&s.preview.Preview, s.syncPlan)

	for _, c := range s.syncPlan.Cancellations {
		s.preview.AddOutcome(c.Machine,
			planner.Outcome{Action: c.Action, ToVersion: c.OrderToCancel.Release.Version, Reason: string(c.Reason)})
	}

	if moveErr != nil { // the cancellations above still apply, so that no order delivers an old secret
		return moveErr
	}
	if s.opts.OnlyMachines != nil || s.client.DryRun { // a plain sync may run from cron, which would repeat these notes forever
		s.warnOfUnfixable(moves)
	}

	for _, d := range s.syncPlan.Deliveries {
		if s.syncPlan.WindowFlagAppliesTo(d) {
			if err := s.sender.applyWindowAndPrintNotes(r, d, s.opts.ReinstallTiming); err != nil {
				return err
			}
		}
		ready, err := s.sender.prepare(ctx, r, d)
		if err != nil {
			return err
		}
		s.batches = append(s.batches, ready)
		s.preview.addBatchToPreview(r, ready)
	}

	return problem
}

// fetchPlaneNamesAndLabels fetches the plane's copy of these machines' names and labels, for planner.Planner.PlaneViewByMachine.
func (s *syncRun) fetchPlaneNamesAndLabels(ctx context.Context, machines []*history.Machine) (map[string]*history.Machine, error) {
	byID := map[string]*history.Machine{}
	for _, m := range machines {
		row, err := s.client.Client.Machine(ctx, m.ID)
		if err != nil {
			return nil, err
		}
		atPlane := *m
		atPlane.Name = row.Name
		atPlane.Labels = relabelled(row.Labels, s.previewLabelChange)
		byID[m.ID] = &atPlane
	}

	return byID, nil
}

// warnOfUnfixable tells the user about problems that a sync cannot fix, such as a missing per-machine file.
func (s *syncRun) warnOfUnfixable(moves map[string]planner.EntryMove) {
	name := s.release.Name
	notef := s.client.Progress.Notef
	for _, m := range s.syncPlan.Machines {
		if move, moved := moves[m.ID]; moved && move.NewEntry.Name == "" {
			notef("fleet: warning: %s no longer has the name or label %s and needs a new per-machine file for %s; add it with: fleet release sync %[3]s --each DIR",
				m.DisplayName(), move.FormerNameOrLabel, name)
		}
	}

	if s.syncPlan.NoGoodVersion {
		notef("fleet: %s has no good version yet, so no machine will catch up with it", name)
	}
}

// cancelOutdatedOrders cancels waiting orders of a machine as outdated, except in a dry run.
func (s *Snapshot) cancelOutdatedOrders(ctx context.Context, m *history.Machine, orders ...wire.OrderRecord) error {
	if s.client.DryRun {
		return nil
	}
	for _, o := range orders {
		err := s.client.Client.CancelOrderAsOutdated(ctx, m.ID, o.ID)
		if err != nil && !batch.IsAlreadyClaimed(err) { // a conflict means that the machine has just claimed the order
			return err
		}
	}
	return nil
}

// apply cancels and submits the planned orders. In a dry run, it only describes them.
func (s *syncRun) apply(ctx context.Context) (steps []SyncResult, _ error) {
	r := s.release
	var cancelled []string
	for _, d := range s.syncPlan.Cancellations {
		if err := s.cancelOutdatedOrders(ctx, d.Machine, d.OrderToCancel); err != nil {
			return nil, err
		}
		cancelled = append(cancelled, d.Machine.DisplayName())
	}

	if len(cancelled) > 0 {
		steps = append(steps, SyncResult{Release: r.Name, OrderedMachines: []string{}, CancelledMachines: slices.Compact(cancelled)})
	}
	if len(s.syncPlan.MissedMachines) > 0 {
		steps = append(steps, SyncResult{Release: r.Name, Version: r.LatestVersionChange().Version,
			OrderedMachines: []string{}, MissedMachines: s.syncPlan.MissedMachines})
	}

	for _, ready := range s.batches {
		step, err := s.submit(ctx, ready)
		if err != nil {
			return steps, err
		}
		steps = append(steps, step)
		if window := ready.WindowUnlessAllOverridden(r); !s.syncPlan.WindowFlagAppliesTo(ready.Delivery) && len(step.OrderedMachines) > 0 && !window.IsZero() {
			s.client.Progress.Notef("fleet: machines install %s only during its window %s", ready.Version.Mark(), window)
		}
	}

	return steps, nil
}

// submit sends one batch, and says which machines it has reached.
func (s *syncRun) submit(ctx context.Context, ready *preparedDelivery) (SyncResult, error) {
	step := SyncResult{Release: s.release.Name, Version: ready.Version.Version, OrderedMachines: []string{},
		HealthCheckOnly: ready.Action() == planner.ActionRenewCheck}
	if !s.client.DryRun {
		if err := s.sender.storeVerdictAndEntries(ctx, s.release, ready); err != nil {
			return step, err
		}
		if err := ready.batchPlan.SignAndSubmit(ctx); err != nil {
			return step, err
		}
	}

	for _, po := range ready.batchPlan.Pending {
		step.addOrder(po)
	}

	return step, nil
}
