package release

import (
	"context"
	"slices"

	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// PlanPromote plans to store a result of ChoosePromotion, and to submit its batch.
func (s *Snapshot) PlanPromote(ctx context.Context, r *history.Release, p planner.Promotion, opts planner.PromoteOptions) (*Plan, error) {
	if err := s.shelf.RequireFullKey(r, "fleet release promote"); err != nil {
		return nil, err
	}

	if p.SelectionAlreadyCovered {
		plan := emptyPlan(p.Version.Mark())
		plan.AddUnselected(r)
		return plan, nil
	}

	work, err := p.Body(r, opts)
	if err != nil {
		return nil, err
	}

	v, err := s.sender.newRevision(ctx, r, p.Version.Version, work)
	if err != nil {
		return nil, err
	}

	plan, err := s.sender.planRevision(ctx, r, p.FillRevision(r, v, opts))
	if err != nil {
		return nil, err
	}

	plan.Warnings = slices.Concat(plan.Warnings, p.Warnings,
		planner.DowngradeWarnings(r, &plan.Preview), planner.MissingWindowWarnings(r, work.Work, p.MachinesToOrder))
	plan.AddConfirmWarning(p.ConfirmWarning)
	plan.AddUnselected(r)
	return plan, nil
}
