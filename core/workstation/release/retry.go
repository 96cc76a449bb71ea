package release

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/view"
)

// RetryOptions says what a retry repeats, and when.
type RetryOptions struct {
	New      bool // also order the selected machines that are not in the batch
	WithEach bool
	Window   *orderspec.Window
}

// Retry submits a further round of a batch of a release.
func (b *Book) Retry(ctx context.Context, named *batch.Named, opts RetryOptions) (Sent, error) {
	live := named.Batch()
	r := b.Release(live.About.Release.Name)
	repeats := map[string]bool{}
	for _, o := range named.Orders() {
		repeats[o.Machine] = named.Repeats(o)
	}
	d, err := r.planRetry(live, repeats, opts, time.Now())
	if err != nil {
		return Sent{}, err
	}
	if len(d.machines) == 0 {
		return Sent{Version: *live.About.Release, Batch: live.ID, revision: d.version.Number}, nil
	}
	ready, err := b.sender.prepare(ctx, r, d)
	if err != nil {
		return Sent{}, err
	}
	if len(ready.frozen) > 0 {
		b.client.Progress.Notef("fleet: skipping the frozen machines %s", view.Names(labelsOf(ready.frozen)))
	}
	return b.sender.send(ctx, r, ready)
}

// planRetry decides which machines a retry orders. "repeats" says for each machine of the batch whether the person wants
// its order repeated.
func (r *Release) planRetry(live *wire.Batch, repeats map[string]bool, opts RetryOptions, now time.Time) (*delivery, error) {
	mark := *live.About.Release
	if mark.Removes() {
		return nil, fault.Usagef("the batch removes the release %s", mark.Name).WithSteps(remedy.Fix("to repeat that", "release", "sync", "--failed"))
	}
	if live.About.Repeats() {
		return nil, fault.Usagef("the machines of this batch have %s already", mark).WithSteps(remedy.Fix("to repeat the orders that have failed", "release", "sync", mark.Name, "--failed"))
	}
	if err := r.CheckExists(); err != nil {
		return nil, err
	}
	if err := r.checkComplete(); err != nil {
		return nil, err
	}
	s, err := r.survey()
	if err != nil {
		return nil, err
	}
	v := find(r.revisions, func(v *Revision) bool { return v.Mark() == mark && strings.HasPrefix(live.ID, v.batchID()) })
	concerns := func(m machineState) bool { return m.latest == v || m.target == v }
	if v == nil || v != r.latest() && !slices.ContainsFunc(s, concerns) && !slices.Contains(r.inForce(), v) {
		return nil, fault.New(fault.Refused, wire.OrderReplaced, "%s has replaced the version of this batch", r.Mark()).WithSteps(remedy.Fix("", "release", "sync", "--failed", r.Name))
	}
	if err := cmp.Or(r.checkNotHeld(v), r.checkAfterGaps(v)); err != nil {
		return nil, err
	}
	machines := keep(r.lacking(v, r.machines), func(m *machine) bool {
		repeat, inBatch := repeats[m.ID]
		return (repeat || !inBatch && opts.New) && v.selects(m)
	})
	d := newRound(v, machines, live, now)
	if len(machines) == 0 {
		return d, nil
	}
	d.withEach = opts.WithEach
	d.windowChosen = opts.Window.DailySet
	d.expiryChosen = opts.Window.ExpiresSet
	return d, opts.Window.Apply(&d.body.Work, now)
}
