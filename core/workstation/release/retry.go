package release

import (
	"context"
	"time"

	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
	"fleet.example/fleet/core/workstation/view"
)

// Retry submits a further round of a batch of a release.
func (b *Book) Retry(ctx context.Context, named *batch.Named, opts planner.RetryOptions) (Sent, error) {
	live := named.Batch()
	r := b.Release(live.About.Release.Name)
	repeats := map[string]bool{}
	for _, o := range named.Orders() {
		repeats[o.Machine] = named.Repeats(o)
	}
	d, err := planner.PlanRetry(r, live, repeats, opts, time.Now())
	if err != nil {
		return Sent{}, err
	}
	if len(d.Machines) == 0 {
		return Sent{Version: *live.About.Release, Batch: live.ID, revision: d.Version.Number}, nil
	}
	ready, err := b.sender.prepare(ctx, r, d)
	if err != nil {
		return Sent{}, err
	}
	if len(ready.frozen) > 0 {
		b.client.Progress.Notef("fleet: skipping the frozen machines %s", view.Names(history.NamesOf(ready.frozen)))
	}
	return b.sender.send(ctx, r, ready)
}
