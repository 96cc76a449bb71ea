package release

import (
	"cmp"
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
)

// syncRun is the sync of one release. It first plans all cancellations and batches, and then applies them.
type syncRun struct {
	*Book
	release *Release
	opts    Sync

	plan       *Plan
	departures []departure // those with orders to cancel
	batches    []*prepared
	needs      syncPlan
	moved      map[string]string // see planMoves
}

func (b *Book) newSyncRun(r *Release, opts Sync) *syncRun {
	return &syncRun{Book: b, release: r, opts: opts, plan: &Plan{Version: wire.ReleaseMark{Name: r.Name}}}
}

// syncOne applies as much as it could plan, so that a problem in one ring does not stop the other rings.
func (b *Book) syncOne(ctx context.Context, r *Release, opts Sync) ([]Step, error) {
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
	if opts.relabels(standing.FreezeLabel) {
		s.plan.Hints = r.rejoinSteps(s.needs.concerned)
	}
	if opts.Show != nil {
		opts.Show(s.plan)
	}
	writes := problem == nil && !b.client.DryRun
	hasMachines := len(s.needs.concerned) > 0
	if writes && hasMachines {
		problem = b.sender.sealForJobs(ctx, r, s.needs.concerned)
	}
	steps, err := s.apply(ctx)
	if err := cmp.Or(err, problem); err != nil || !writes {
		return steps, err
	}
	switch {
	case opts.Only == nil:
		err = b.shelf.tidy(ctx, r, b.depotUsage(ctx))
	case hasMachines: // a new machine often replaces one whose result has proved the version
		err = b.shelf.writeVerdicts(ctx, r)
	}
	if opts.Prunes && err == nil {
		b.shelf.pruneIfDue(ctx, r)
	}
	return steps, err
}

// planCancelling adds the cancellation of waiting orders. The rest of the plan renews those that the machine still needs.
func (s *syncRun) planCancelling(m *machine, orders []wire.OrderRecord) {
	if len(orders) == 0 {
		return
	}
	s.departures = append(s.departures, departure{machine: m, cancels: orders})
	s.plan.addCancellations(m, orders)
	m.assumeCancelled(orders...)
}

// planCatchUp adds the orders that machines lack.
func (s *syncRun) planCatchUp(ctx context.Context) (problem error) {
	s.needs, problem = s.release.planSync(s.opts, time.Now())
	if s.needs.noGood && s.opts.Only != nil {
		s.client.Progress.Notef("fleet: %s has no good version yet, so no machine catches up with it", s.release.Name)
	}
	for _, d := range s.needs.deliveries {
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
func (s *syncRun) keepsWindow(d *delivery) bool {
	repairs := slices.ContainsFunc(s.needs.deliveries, func(d *delivery) bool { return d.repeats })
	return s.opts.Again == nil || (repairs && d.continues != nil)
}

func (s *syncRun) add(ctx context.Context, d *delivery) error {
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
	var machines []*machine
	reasons := map[*machine]string{}
	for _, m := range s.needs.concerned {
		machines = append(machines, m.machine)
		switch {
		case len(s.release.needsOf(m, s.opts)) > 0:
			reasons[m.machine] = "an error prevents its order"
		case m.shownState() == standing.Frozen:
			reasons[m.machine] = frozenEffect(m.machine, s.release.Name).Reason
		case len(s.release.needsOf(m, Sync{Failed: true})) > 0:
			reasons[m.machine] = "its order has failed, and only fleet release sync --failed repeats it"
		}
	}
	for _, m := range s.plan.unlisted(machines) {
		if reason := reasons[m]; reason != "" {
			s.plan.add(m, Outcome{Effect: Effect{Action: Skipped, Reason: reason}})
		}
	}
	s.plan.addUnchanged(machines)
}

// apply cancels and submits the planned orders. In a dry run, it only describes them.
func (s *syncRun) apply(ctx context.Context) (steps []Step, _ error) {
	r := s.release
	var cancelled []string
	for _, d := range s.departures {
		if err := s.withdraw(ctx, d.machine, d.cancels); err != nil {
			return nil, err
		}
		cancelled = append(cancelled, d.label())
	}
	if len(cancelled) > 0 {
		steps = append(steps, Step{Release: r.Name, Machines: []string{}, Cancelled: cancelled})
	}
	if len(s.needs.missed) > 0 {
		steps = append(steps, Step{Release: r.Name, Version: r.latest().Version, Machines: []string{}, Missed: s.needs.missed})
	}
	for _, ready := range s.batches {
		step, err := s.submit(ctx, ready)
		if err != nil {
			return steps, err
		}
		steps = append(steps, step)
		if window := ready.body.Work.Window; s.keepsWindow(ready.delivery) && len(step.Machines) > 0 && !window.IsZero() {
			s.client.Progress.Notef("fleet: machines install %s only in its window %s", ready.version.Mark(), window)
		}
	}
	return steps, nil
}

// submit sends one batch, and says which machines it has reached.
func (s *syncRun) submit(ctx context.Context, ready *prepared) (Step, error) {
	step := Step{Release: s.release.Name, Version: ready.version.Version, Machines: []string{}, CheckOnly: ready.action() == RenewsCheck}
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
