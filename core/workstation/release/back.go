package release

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// PlanBack plans a rollback from planner.ChooseRollback. The user's --window applies only to the orders sent now, and
// is not stored for machines that catch up later.
func (s *Snapshot) PlanBack(ctx context.Context, r *history.Release, rollback planner.Rollback, window orderspec.Window) (plan *Plan, err error) {
	if err := s.beginBack(r); err != nil {
		return nil, err
	}

	switch rollback.Method(r) {
	case planner.AbortsAndReturns:
		plan, err = s.planAbortAndReturn(ctx, r, rollback, window)
	case planner.Aborts:
		plan, err = s.planAbort(ctx, r, rollback, window)
	case planner.Returns:
		plan, err = s.planReturn(ctx, r, rollback, window)
	}
	if err != nil {
		return nil, err
	}

	plan.AddDoubt(rollback.Doubt(r, &plan.Preview))
	plan.AddOthers(r)
	return plan, nil
}

func (s *Snapshot) beginBack(r *history.Release) error {
	s.client.Urgent = true
	return s.shelf.RequireFull(r, "fleet release back")
}

// planReturn plans to publish the earlier version under a new number.
func (s *Snapshot) planReturn(ctx context.Context, r *history.Release, rollback planner.Rollback, window orderspec.Window) (*Plan, error) {
	v, err := s.sender.newVersion(ctx, r, rollback.To.Version, rollback.Body())
	if err != nil {
		return nil, err
	}

	d := rollback.Complete(r, v)
	if err := s.sender.chooseWindow(r, d, window); err != nil {
		return nil, err
	}

	plan, err := s.sender.planRevision(ctx, r, d)
	if err != nil {
		return nil, err
	}

	plan.Restores = rollback.To.Mark()
	return plan, nil
}

// PlanNewWindow plans to send an unfinished rollback again with another window. d comes from planner.PendingRollback,
// and its orders replace the waiting ones.
func (s *Snapshot) PlanNewWindow(ctx context.Context, r *history.Release, d *planner.Delivery, window orderspec.Window) (*Plan, error) {
	if err := cmp.Or(s.beginBack(r), s.sender.chooseWindow(r, d, window)); err != nil {
		return nil, err
	}

	ready, err := s.sender.prepare(ctx, r, d)
	if err != nil {
		return nil, err
	}

	plan := &Plan{Preview: planner.Preview{Version: d.Version.Mark()}}
	plan.addBatch(r, ready)
	plan.AddOthers(r)

	plan.apply = func(ctx context.Context) (Sent, error) {
		ordered := map[string]bool{}
		for _, po := range ready.orders.Pending {
			ordered[po.ID] = po.Err == nil
		}
		for _, m := range history.Filter(d.Machines, func(m *history.Machine) bool { return ordered[m.ID] }) {
			if err := s.withdraw(ctx, m, planner.WaitingForVersion(m, d.Version)...); err != nil {
				return Sent{}, err
			}
		}
		return s.sender.send(ctx, r, ready)
	}

	return plan, nil
}
