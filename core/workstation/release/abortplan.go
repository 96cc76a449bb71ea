package release

import (
	"context"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/view"
)

// planAbort plans a rollback for which canAbort is true.
func (b *Book) planAbort(ctx context.Context, r *Release, rollback Rollback, window orderspec.Window) (*Plan, error) {
	planned := r.toRollBack(rollback)
	orders, err := b.planReturnOf(ctx, r, rollback, window, planned)
	if err != nil {
		return nil, err
	}
	plan := &Plan{Version: orders.Version, For: orders.For, Restores: orders.Restores, Outcomes: orders.Outcomes, Warnings: orders.Warnings}
	if r.isRolledBack(rollback.from) {
		plan.Warnings = append(plan.Warnings, rollback.from.Mark().String()+" is already taken back; to go further back, name the machines or give a selector")
	}
	for _, m := range plan.unlisted(r.machinesOf(rollback.For)) {
		plan.addCancellations(m, m.waitingForVersion(rollback.from))
	}
	for _, m := range plan.unlisted(r.machinesOf(rollback.For)) {
		if m.isFrozen(r.Name) {
			plan.add(m, Outcome{Effect: frozenEffect(m, r.Name)})
		}
	}
	plan.apply = func(ctx context.Context) (Sent, error) {
		if err := b.stopRollout(ctx, r, rollback); err != nil {
			return Sent{}, err
		}
		if err := b.rereadOrders(ctx, r); err != nil {
			return Sent{}, err
		}
		late := keep(r.toRollBack(rollback), func(m *machine) bool { return !slices.Contains(planned, m) })
		if len(late) == 0 {
			return orders.Apply(ctx)
		}
		b.client.Progress.Notef("fleet: these machines have just begun %s, and go back too: %s", rollback.from.Mark(), view.Names(labelsOf(late)))
		more, err := b.planReturnOf(ctx, r, rollback, window, slices.Concat(planned, late))
		if err != nil {
			return Sent{}, err
		}
		return more.Apply(ctx)
	}
	return plan, nil
}

// planAbortAndReturn ends the bad version as planAbort does, but spares no machine.
func (b *Book) planAbortAndReturn(ctx context.Context, r *Release, rollback Rollback, window orderspec.Window) (*Plan, error) {
	plan, err := b.planReturn(ctx, r, rollback, window, 0)
	if err != nil {
		return nil, err
	}
	publish := plan.apply
	plan.apply = func(ctx context.Context) (Sent, error) {
		if err := b.stopRollout(ctx, r, rollback); err != nil {
			return Sent{}, err
		}
		return publish(ctx)
	}
	return plan, nil
}

// planReturnOf is planReturn for some of the rollback's machines.
func (b *Book) planReturnOf(ctx context.Context, r *Release, rollback Rollback, window orderspec.Window, machines []*machine) (*Plan, error) {
	if len(machines) == 0 {
		return emptyPlan(rollback.To.Mark()), nil
	}
	var aborts int64
	if r.coversRing(rollback) {
		aborts = rollback.from.Number
	}
	sparesSome := len(machines) < len(r.machinesOf(rollback.For))
	if sparesSome && len(machines) <= wire.MaxAboutNames {
		rollback.For = rollback.For.limitedTo(machines)
		if own, err := r.before(rollback.from, machines); err == nil && !rollback.exact { // the spared machines may have an earlier version
			rollback.To = own
		}
	}
	return b.planReturn(ctx, r, rollback, window, aborts)
}

// stopRollout makes sure that no further machine of a rollback begins the bad version.
func (b *Book) stopRollout(ctx context.Context, r *Release, rollback Rollback) error {
	bad := rollback.from
	if bad.hasEnded() || r.coversRing(rollback) {
		if err := b.endVersion(ctx, r, bad); err != nil {
			return err
		}
		if err := b.rereadOrders(ctx, r); err != nil {
			return err
		}
	}
	for _, m := range r.machinesOf(rollback.For) {
		if err := b.withdraw(ctx, m, m.waitingForVersion(bad)); err != nil {
			return err
		}
	}
	return nil
}

// endVersion records that a version is aborted, and cancels its batch.
func (b *Book) endVersion(ctx context.Context, r *Release, bad *Revision) error {
	verdict := verdictDoc{State: Cancelled, Aborted: true}
	if bad.state == Failed {
		verdict.State = Failed
	}
	if !bad.isAborted() {
		if err := b.shelf.signVerdict(ctx, r, bad, verdict); err != nil {
			return err
		}
	}
	if live := bad.batch; live != nil && isRunning(live) {
		_, err := b.client.Client.CancelBatch(ctx, live.Submitter, live.ID)
		return err
	}
	return nil
}

// rereadOrders updates what the plane says about each machine.
func (b *Book) rereadOrders(ctx context.Context, r *Release) error {
	report, err := b.client.Results.Releases(ctx)
	if err != nil {
		return err
	}
	rows := map[string]wire.ReleaseMachine{}
	for _, row := range report.Machines {
		rows[row.ID] = row
	}
	for _, m := range r.machines {
		if row, exists := rows[m.ID]; exists {
			m.report = row
		}
	}
	return nil
}

func (m *machine) waitingForVersion(v *Revision) []wire.OrderRecord {
	return slices.DeleteFunc(m.waitingFor(v.Release), func(o wire.OrderRecord) bool { return *o.Release != v.Mark() })
}
