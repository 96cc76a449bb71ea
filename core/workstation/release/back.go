package release

import (
	"cmp"
	"context"
	"time"

	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// PlanBack plans a result of ChooseRollback. A typed window counts only for the first orders.
func (b *Book) PlanBack(ctx context.Context, r *history.Release, rollback planner.Rollback, window orderspec.Window) (plan *Plan, err error) {
	if err := b.shelf.RequireFull(r, "fleet release back"); err != nil {
		return nil, err
	}
	b.client.Urgent = true
	switch {
	case planner.CanAbort(r, rollback) && planner.LeavesGoodVersion(r, rollback):
		plan, err = b.planAbortAndReturn(ctx, r, rollback, window)
	case planner.CanAbort(r, rollback):
		plan, err = b.planAbort(ctx, r, rollback, window)
	case history.IsGood(rollback.From):
		plan, err = b.planReturn(ctx, r, rollback, window, 0)
	default: // if the command repeats an unfinished rollback, the new rollback takes its place
		plan, err = b.planReturn(ctx, r, rollback, window, rollback.From.Aborts)
	}
	if err != nil {
		return nil, err
	}
	if !rollback.Exact {
		plan.Doubt = cmp.Or(planner.DoubtSecondRollback(r, rollback), planner.DoubtFrozenRollback(r, &plan.Preview))
	}
	plan.AddOthers(r)
	return plan, nil
}

// planReturn plans to publish the earlier version under a new number. See MemberFields for "aborts".
func (b *Book) planReturn(ctx context.Context, r *history.Release, rollback planner.Rollback, window orderspec.Window, aborts int64) (*Plan, error) {
	previous := rollback.To
	work := *previous.Content
	work.Machines = rollback.For
	v, err := b.sender.newVersion(ctx, r, previous.Version, &work)
	if err != nil {
		return nil, err
	}
	v.Files, v.SetID = previous.Files, previous.SetID
	v.Reach = cmp.Or(previous.Base, previous).Reach
	if previous.AuthorKey() != v.Signer {
		v.Author = previous.AuthorKey()
	}
	v.Aborts = aborts
	v.TakesBack = max(rollback.From.TakesBack, previous.TakesBack)
	if rollback.From.HidesEarlier() && planner.IsLeftBy(r, rollback) {
		v.TakesBack = rollback.From.Mark().Number
	}
	d := planner.NewDelivery(v, history.Filter(r.Machines, r.WithinReach(v, v.Selects)))
	d.Typed = rollback.Typed
	d.RenewExpiry(time.Now())
	if err := b.sender.chooseWindow(d, window); err != nil {
		return nil, err
	}
	plan, err := b.sender.planRevision(ctx, r, d)
	if err != nil {
		return nil, err
	}
	plan.Restores = previous.Mark()
	return plan, nil
}
