package release

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// PromoteOptions says how quickly and when the machines of a promotion get the version.
type PromoteOptions struct {
	// Pacing gets the number of machines, and whether the version has --verify, --undo or --reboot.
	Pacing   func(machines int, phased bool) wire.Pacing
	Window   *orderspec.Window
	WithEach bool
}

// PlanPromote plans to store a result of ChoosePromotion, and to submit its batch.
func (b *Book) PlanPromote(ctx context.Context, r *history.Release, p planner.Promotion, opts PromoteOptions) (*Plan, error) {
	if err := b.shelf.RequireFull(r, "fleet release promote"); err != nil {
		return nil, err
	}
	if p.Done {
		plan := emptyPlan(p.Version.Mark())
		plan.AddOthers(r)
		return plan, nil
	}
	base := p.Version
	now := time.Now()
	d := planner.NewDelivery(base, p.Machines)
	d.RenewExpiry(now)
	work := &d.Content
	if err := opts.Window.Apply(&work.Work, now); err != nil {
		return nil, err
	}
	if !opts.Window.ExpiresSet {
		work.Work.Life = history.OrderLife
	}
	work.Machines = p.For
	orders := len(planner.Unfrozen(r, p.Machines, p.Typed))
	work.Pacing = opts.Pacing(orders, work.Work.Phases != nil)
	v, err := b.sender.newVersion(ctx, r, base.Version, work)
	if err != nil {
		return nil, err
	}
	v.Base, v.Promotes = base, base.Number
	v.Files, v.SetID = base.Files, base.SetID
	v.NoOrders = orders == 0
	work.Work.Release = new(v.Mark())
	d.Version = v
	d.Typed = p.Typed
	d.WindowChosen = opts.Window.DailySet
	d.WithEach, d.ExpiryChosen = opts.WithEach, opts.Window.ExpiresSet
	plan, err := b.sender.planRevision(ctx, r, d)
	if err != nil {
		return nil, err
	}
	plan.Warnings = slices.Concat(plan.Warnings, p.Warnings, planner.DowngradeNotes(r, &plan.Preview), planner.WindowNotes(r, work.Work, p.Machines))
	plan.Doubt = p.Doubt
	plan.AddOthers(r)
	return plan, nil
}
