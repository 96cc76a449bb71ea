package release

import (
	"cmp"
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// syncRun is the sync of one release. It first plans all cancellations and batches, and then applies them.
type syncRun struct {
	*Book
	release *history.Release
	opts    Sync

	plan       *Plan
	departures []planner.Departure // those with orders to cancel
	batches    []*prepared
	needs      planner.SyncPlan
	moved      map[string]string // see planMoves
}

func (b *Book) newSyncRun(r *history.Release, opts Sync) *syncRun {
	return &syncRun{Book: b, release: r, opts: opts, plan: &Plan{Preview: planner.Preview{Version: wire.ReleaseMark{Name: r.Name}}}}
}

// syncOne applies as much as it could plan, so that a problem in one ring does not stop the other rings.
func (b *Book) syncOne(ctx context.Context, r *history.Release, opts Sync) ([]Step, error) {
	s := b.newSyncRun(r, opts)
	problem := s.planLeaving(ctx)
	if problem == nil {
		problem = s.planMoves(ctx)
	}
	if problem == nil {
		s.planReplacing()
		problem = s.planCatchUp(ctx)
	}
	s.addRest()
	s.nameNewEntries()
	if opts.Relabels(standing.FreezeLabel) {
		s.plan.Hints = planner.RejoinSteps(r, s.needs.Concerned)
	}
	if opts.Show != nil {
		opts.Show(&s.plan.Preview)
	}
	writes := problem == nil && !b.client.DryRun
	hasMachines := len(s.needs.Concerned) > 0
	if writes && hasMachines {
		problem = b.sender.sealForJobs(ctx, r, s.needs.Concerned)
	}
	steps, err := s.apply(ctx)
	if err := cmp.Or(err, problem); err != nil || !writes {
		return steps, err
	}
	switch {
	case opts.Only == nil:
		err = b.shelf.Tidy(ctx, r, b.depotUsage(ctx))
	case hasMachines: // a new machine often replaces one whose result has proved the version
		err = b.shelf.WriteVerdicts(ctx, r)
	}
	if opts.Prunes && err == nil {
		b.shelf.PruneIfDue(ctx, r)
	}
	return steps, err
}

// planCancelling adds the cancellation of waiting orders. The rest of the plan renews those that the machine still needs.
func (s *syncRun) planCancelling(m *history.Machine, orders []wire.OrderRecord) {
	if len(orders) == 0 {
		return
	}
	s.departures = append(s.departures, planner.Departure{Machine: m, Cancels: orders})
	s.plan.AddCancellations(m, orders)
	m.AssumeCancelled(orders...)
}

// planCatchUp adds the orders that machines lack.
func (s *syncRun) planCatchUp(ctx context.Context) (problem error) {
	s.needs, problem = planner.PlanSync(s.release, s.opts.Request, time.Now())
	if s.needs.NoGood && s.opts.Only != nil {
		s.client.Progress.Notef("fleet: %s has no good version yet, so no machine catches up with it", s.release.Name)
	}
	for _, d := range s.needs.Deliveries {
		if !s.keepsWindow(d) {
			if err := s.sender.chooseWindow(d, s.opts.Window); err != nil {
				return err
			}
		}
		if err := s.add(ctx, d); err != nil {
			return err
		}
	}
	return problem
}

// keepsWindow reports whether a batch ignores --window. An urgent repair must not also hurry a version that is being tried.
func (s *syncRun) keepsWindow(d *planner.Delivery) bool {
	repairs := slices.ContainsFunc(s.needs.Deliveries, func(d *planner.Delivery) bool { return d.Repeats })
	return s.opts.Again == nil || (repairs && d.Continues != nil)
}

func (s *syncRun) add(ctx context.Context, d *planner.Delivery) error {
	ready, err := s.sender.prepare(ctx, s.release, d)
	if err != nil {
		return err
	}
	s.batches = append(s.batches, ready)
	s.plan.addBatch(ready)
	return nil
}

// addRest accounts for the concerned machines that get no order.
func (s *syncRun) addRest() {
	var machines []*history.Machine
	reasons := map[*history.Machine]string{}
	for _, m := range s.needs.Concerned {
		machines = append(machines, m.Machine)
		switch {
		case len(planner.NeedsOf(s.release, m, s.opts.Request)) > 0:
			reasons[m.Machine] = "an error prevents its order"
		case m.ShownState() == standing.Frozen:
			reasons[m.Machine] = planner.FrozenEffect(m.Machine, s.release.Name).Reason
		case len(planner.NeedsOf(s.release, m, planner.Request{Failed: true})) > 0:
			reasons[m.Machine] = "its order has failed, and only fleet release sync --failed repeats it"
		}
	}
	for _, m := range s.plan.Unlisted(machines) {
		if reason := reasons[m]; reason != "" {
			s.plan.Add(m, planner.Outcome{Effect: planner.Effect{Action: planner.Skipped, Reason: reason}})
		}
	}
	s.plan.AddUnchanged(machines)
}

// apply cancels and submits the planned orders. In a dry run, it only describes them.
func (s *syncRun) apply(ctx context.Context) (steps []Step, _ error) {
	r := s.release
	var cancelled []string
	for _, d := range s.departures {
		if err := s.withdraw(ctx, d.Machine, d.Cancels); err != nil {
			return nil, err
		}
		cancelled = append(cancelled, d.DisplayName())
	}
	if len(cancelled) > 0 {
		steps = append(steps, Step{Release: r.Name, Machines: []string{}, Cancelled: cancelled})
	}
	if len(s.needs.Missed) > 0 {
		steps = append(steps, Step{Release: r.Name, Version: r.Latest().Version, Machines: []string{}, Missed: s.needs.Missed})
	}
	for _, ready := range s.batches {
		step, err := s.submit(ctx, ready)
		if err != nil {
			return steps, err
		}
		steps = append(steps, step)
		if window := ready.Content.Work.Window; s.keepsWindow(ready.Delivery) && len(step.Machines) > 0 && !window.IsZero() {
			s.client.Progress.Notef("fleet: machines install %s only in its window %s", ready.Version.Mark(), window)
		}
	}
	return steps, nil
}

// submit sends one batch, and says which machines it has reached.
func (s *syncRun) submit(ctx context.Context, ready *prepared) (Step, error) {
	step := Step{Release: s.release.Name, Version: ready.Version.Version, Machines: []string{}, CheckOnly: ready.Action() == planner.RenewsCheck}
	if !s.client.DryRun {
		if err := s.sender.storeForOrders(ctx, s.release, ready); err != nil {
			return step, err
		}
		if err := ready.orders.Send(ctx); err != nil {
			return step, err
		}
	}
	for _, a := range ready.orders.Addressees {
		step.add(a)
	}
	return step, nil
}
