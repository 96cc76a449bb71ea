package release

import (
	"context"

	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// planMissingOrders plans to send the missing orders for a version that is published again.
func (s *sender) planMissingOrders(ctx context.Context, r *history.Release, repeat planner.Repetition, each batch.EachDir) (*Plan, error) {
	if each != "" && !repeat.UsesJobsOwnFiles { // a job cannot read which per-machine files exist
		if err := s.addMissingEntries(ctx, r, repeat.Version, each); err != nil {
			return nil, err
		}
	}

	ready, err := s.prepare(ctx, r, repeat.Delivery)
	if err != nil {
		return nil, err
	}

	plan := &Plan{Version: repeat.Version.Mark()}
	plan.addBatchToPreview(r, ready)
	plan.Warnings = append(plan.Warnings, repeat.IgnoredWindowWarnings()...)
	plan.apply = func(ctx context.Context) (SentBatch, error) { return s.sendRepetition(ctx, r, repeat, ready) }
	return plan, nil
}

func (s *sender) sendRepetition(ctx context.Context, r *history.Release, repeat planner.Repetition, ready *preparedDelivery) (SentBatch, error) {
	v := repeat.Version
	waiting, err := s.withLinks(repeat.MachinesWithOpenOrders)
	if err != nil {
		return SentBatch{}, err
	}

	sent := SentBatch{Version: v.Mark(), BatchName: v.BatchSubmitter + ":" + v.BatchID(), revisionNumber: v.Number}
	if len(repeat.Machines) == 0 {
		err = s.uploadNewEntries(ctx, r)
	} else {
		sent, err = s.storeAndSubmit(ctx, r, ready)
	}

	for i, m := range waiting {
		o := repeat.MachinesWithOpenOrders[i].LatestOrderFor(v)
		sent.Targets = append(sent.Targets, batch.Target{Machine: m, Order: *o, ResubmittedAfterStart: o.StartedAt != nil})
	}

	return sent, err
}
