package release

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// PlanRollback plans a rollback from planner.ChooseRollback. The user's --window applies only to the orders sent now, and
// is not stored for machines that catch up later.
func (s *Snapshot) PlanRollback(ctx context.Context, r *history.Release, rollback planner.Rollback, window orderspec.TimingFlags) (plan *Plan, err error) {
	if err := s.markUrgentRequireFullKey(r); err != nil {
		return nil, err
	}

	switch rollback.Method(r) {
	case planner.MethodAbortAndRepublish:
		plan, err = s.planAbortAndRepublish(ctx, r, rollback, window)
	case planner.MethodAbort:
		plan, err = s.planAbortingRollback(ctx, r, rollback, window)
	case planner.MethodRepublish:
		plan, err = s.planRepublish(ctx, r, rollback, window)
	}
	if err != nil {
		return nil, err
	}

	plan.AddDowngradeWarning(rollback.ConfirmationWarning(r, &plan.Preview))
	plan.AddUnselected(r)
	return plan, nil
}

func (s *Snapshot) markUrgentRequireFullKey(r *history.Release) error {
	s.client.UrgentDepotUse = true
	return s.shelf.RequireFullKey(r, "fleet release back")
}

// planRepublish plans to publish the earlier version under a new number.
func (s *Snapshot) planRepublish(ctx context.Context, r *history.Release, rollback planner.Rollback, window orderspec.TimingFlags) (*Plan, error) {
	v, err := s.sender.newRevision(ctx, r, rollback.To.Version, rollback.Body())
	if err != nil {
		return nil, err
	}

	d := rollback.FillRevision(r, v)
	if err := s.sender.applyWindowAndPrintNotes(r, d, window); err != nil {
		return nil, err
	}

	plan, err := s.sender.planRevision(ctx, r, d)
	if err != nil {
		return nil, err
	}

	plan.RestoredVersion = rollback.To.Mark()
	return plan, nil
}

// PlanRollbackInNewWindow plans to send an unfinished rollback again with another window. d comes from planner.PlanRollbackResend,
// and its orders replace the waiting ones.
func (s *Snapshot) PlanRollbackInNewWindow(ctx context.Context, r *history.Release, d *planner.Delivery, window orderspec.TimingFlags) (*Plan, error) {
	if err := cmp.Or(s.markUrgentRequireFullKey(r), s.sender.applyWindowAndPrintNotes(r, d, window)); err != nil {
		return nil, err
	}

	ready, err := s.sender.prepare(ctx, r, d)
	if err != nil {
		return nil, err
	}

	plan := &Plan{Version: d.Version.Mark()}
	plan.addBatchToPreview(r, ready)
	plan.AddUnselected(r)

	plan.apply = func(ctx context.Context) (SentBatch, error) {
		ordered := map[string]bool{}
		for _, po := range ready.batchPlan.Pending {
			ordered[po.ID] = po.Err == nil
		}
		for _, m := range history.Filter(d.Machines, func(m *history.Machine) bool { return ordered[m.ID] }) {
			if err := s.cancelOutdatedOrders(ctx, m, planner.WaitingOrdersFor(m, d.Version)...); err != nil {
				return SentBatch{}, err
			}
		}
		return s.sender.storeAndSubmit(ctx, r, ready)
	}

	return plan, nil
}
