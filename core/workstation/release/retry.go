package release

import (
	"context"
	"time"

	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// PlanRetry plans to retry a release's batch, as a new round of that batch.
func (s *Snapshot) PlanRetry(ctx context.Context, named *batch.RetryScope, opts planner.RetryOptions) (*Plan, error) {
	live := named.Batch()
	r := s.Release(live.About.Release.Name)
	repeats := map[string]bool{}
	for _, o := range named.Orders() {
		repeats[o.Machine] = named.ShouldRetry(o)
	}

	d, err := planner.PlanRetry(r, live, repeats, opts, time.Now())
	if err != nil {
		return nil, err
	}

	plan := &Plan{Version: d.Version.Mark()}
	if len(d.Machines) == 0 {
		plan.apply = func(context.Context) (SentBatch, error) {
			return SentBatch{Version: *live.About.Release, BatchName: live.ID, revisionNumber: d.Version.Number}, nil
		}
		return plan, nil
	}

	ready, err := s.sender.prepare(ctx, r, d)
	if err != nil {
		return nil, err
	}
	if len(ready.droppedFrozenMachines) > 0 {
		s.client.Progress.Notef("fleet: skipping the frozen machines %s", phrase.JoinNamesTruncated(history.NamesOf(ready.droppedFrozenMachines)))
	}

	plan.AddOverrideWarnings(r, d)
	plan.apply = func(ctx context.Context) (SentBatch, error) { return s.sender.storeAndSubmit(ctx, r, ready) }
	return plan, nil
}
