package release

import (
	"context"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// planAbortingRollback plans a rollback that stops the bad version's rollout, and sends orders only to the machines that may have
// started it. More machines can start before the plan is applied, so it checks again after stopping the rollout.
func (s *Snapshot) planAbortingRollback(ctx context.Context, r *history.Release, rollback planner.Rollback, window orderspec.TimingFlags) (*Plan, error) {
	planned := planner.MachinesToRollBack(r, rollback)
	orders, err := s.planRepublishFor(ctx, r, rollback, window, planned)
	if err != nil {
		return nil, err
	}

	plan := &Plan{Preview: orders.Preview}
	plan.AddCancelledAndFrozen(r, rollback)
	plan.apply = func(ctx context.Context) (SentBatch, error) {
		if err := s.stopRollout(ctx, r, rollback); err != nil {
			return SentBatch{}, err
		}
		if err := s.refreshMachineReports(ctx, r); err != nil {
			return SentBatch{}, err
		}

		late := history.Filter(planner.MachinesToRollBack(r, rollback), func(m *history.Machine) bool { return !slices.Contains(planned, m) })
		if len(late) == 0 {
			return orders.Apply(ctx)
		}

		s.client.Progress.Notef("fleet: these machines just started installing %s and will also be rolled back: %s",
			rollback.From.Mark(), phrase.JoinNamesTruncated(history.NamesOf(late)))
		more, err := s.planRepublishFor(ctx, r, rollback, window, slices.Concat(planned, late))
		if err != nil {
			return SentBatch{}, err
		}

		return more.Apply(ctx)
	}

	return plan.markNotBegunOnError(r.MachinesOf(rollback.Selection)), nil
}

// planAbortAndRepublish stops the bad version's rollout as planAbortingRollback does, but sends orders to all the selected
// machines.
func (s *Snapshot) planAbortAndRepublish(ctx context.Context, r *history.Release, rollback planner.Rollback, window orderspec.TimingFlags) (*Plan, error) {
	plan, err := s.planRepublish(ctx, r, rollback, window)
	if err != nil {
		return nil, err
	}

	publish := plan.apply
	plan.apply = func(ctx context.Context) (SentBatch, error) {
		if err := s.stopRollout(ctx, r, rollback); err != nil {
			return SentBatch{}, err
		}
		return publish(ctx)
	}

	return plan.markNotBegunOnError(r.MachinesOf(rollback.Selection)), nil
}

// markNotBegunOnError makes Apply return the machines as not begun if it fails before it has sent their orders. The rollout
// may have been stopped by then, so the command owes a document (R59).
func (p *Plan) markNotBegunOnError(machines []*history.Machine) *Plan {
	apply := p.apply
	p.apply = func(ctx context.Context) (SentBatch, error) {
		sent, err := apply(ctx)
		if err != nil && len(sent.Targets) == 0 {
			notBegun := fault.New(fault.NotYet, wire.StatusNotBegun, "not begun: %s", fault.Of(err).Msg)
			for _, m := range machines {
				sent.Targets = append(sent.Targets, batch.Target{ID: m.ID, Name: m.DisplayName(), Err: notBegun})
			}
		}
		return sent, err
	}
	return p
}

// planRepublishFor is planRepublish for some of the rollback's machines.
func (s *Snapshot) planRepublishFor(
	ctx context.Context,
	r *history.Release,
	rollback planner.Rollback,
	window orderspec.TimingFlags,
	machines []*history.Machine,
) (*Plan, error) {
	if len(machines) == 0 {
		return emptyPlan(rollback.To.Mark()), nil
	}
	return s.planRepublish(ctx, r, rollback.LimitedTo(r, machines), window)
}

// stopRollout keeps the rollback's machines from starting the bad version, by cancelling their waiting orders. If the
// rollback covers all of the version's machines, or the version has already failed or been cancelled, it first calls
// abortVersion.
func (s *Snapshot) stopRollout(ctx context.Context, r *history.Release, rollback planner.Rollback) error {
	bad := rollback.From
	if verdict, ends := rollback.AbortVerdict(r); ends {
		if err := s.abortVersion(ctx, r, bad, verdict); err != nil {
			return err
		}
		if err := s.refreshMachineReports(ctx, r); err != nil {
			return err
		}
	}

	for _, m := range r.MachinesOf(rollback.Selection) {
		if err := s.cancelOutdatedOrders(ctx, m, planner.WaitingOrdersFor(m, bad)...); err != nil {
			return err
		}
	}

	return nil
}

// abortVersion stores the verdict that marks a version as aborted, and cancels its batch if that is still running.
func (s *Snapshot) abortVersion(ctx context.Context, r *history.Release, bad *history.Revision, verdict history.VerdictDoc) error {
	if !bad.IsAborted() {
		if err := s.shelf.SignAndStoreVerdict(ctx, r, bad, verdict); err != nil {
			return err
		}
	}
	if live := bad.Batch; live != nil && planner.IsActiveOrPaused(live) {
		_, err := s.client.Client.CancelBatch(ctx, live.Submitter, live.ID)
		return err
	}
	return nil
}

// refreshMachineReports updates what the plane says about each machine.
func (s *Snapshot) refreshMachineReports(ctx context.Context, r *history.Release) error {
	report, err := s.client.VerifyingClient.ReleaseReport(ctx)
	if err != nil {
		return err
	}

	rows := map[string]wire.ReleaseMachine{}
	for _, row := range report.Machines {
		rows[row.ID] = row
	}

	for _, m := range r.TeamMachines {
		if row, exists := rows[m.ID]; exists {
			m.Report = row
		}
	}

	return nil
}
