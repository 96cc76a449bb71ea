package release

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/view"
)

// Sync leaves the orders that machines lack.
type Sync struct {
	Names    []string      // of releases; empty for all
	Failed   bool          // repeat orders that have failed
	Each     batch.EachDir // entries to add first, or ""
	WithEach bool
	DryRun   bool
	only     map[string]bool // the IDs of the machines; nil for all
}

// Step is what a Sync has done for one version, or why it could do nothing.
type Step struct {
	Release string `json:"release"`
	Version string `json:"version"` // empty if the orders remove the release, or if it has an error
	Batch   string `json:"batch,omitempty"`
	// Machines has the names of those that have got an order, or would get one in a dry run.
	Machines  []string          `json:"machines"`
	ExpiresAt wire.Time         `json:"expires_at,omitzero"`
	Missed    []Miss            `json:"missed,omitempty"`
	Error     *wire.ErrorDetail `json:"error,omitempty"`
}

// Miss is a machine that has got no order.
type Miss struct {
	Machine string           `json:"machine"`
	Error   wire.ErrorDetail `json:"error"`
}

func detailOf(err error) wire.ErrorDetail {
	f := fault.Of(err)
	return wire.ErrorDetail{Code: f.Code, Message: f.Msg, Hint: f.Hint}
}

// Sync works on the releases in their sequence. A failure of one does not stop the others.
func (b *Book) Sync(ctx context.Context, opts Sync) ([]Step, error) {
	releases, err := b.named(opts.Names)
	if err != nil {
		return nil, err
	}
	if !opts.DryRun && len(releases) > 0 {
		if err := b.requireFull("catching up"); err != nil {
			return nil, err
		}
	}
	if opts.Each != "" {
		if err := b.addEntries(ctx, releases[0], opts); err != nil {
			return nil, err
		}
	}
	steps := []Step{}
	for _, r := range releases {
		done, err := b.syncOne(ctx, r, opts)
		steps = append(steps, done...)
		if ctx.Err() != nil {
			return steps, ctx.Err()
		}
		if err != nil {
			steps = append(steps, Step{Release: r.Name, Machines: []string{}, Error: new(detailOf(err))})
		}
	}
	return steps, nil
}

// addEntries adds those of a directory to the latest version. If the last good one has others, it gets the new ones too,
// because it is the one that new machines run.
func (b *Book) addEntries(ctx context.Context, r *Release, opts Sync) error {
	if err := r.checkComplete(); err != nil {
		return err
	}
	s, err := b.survey(ctx, r)
	if err != nil {
		return err
	}
	if err := cmp.Or(b.held(s.latest), b.stopped(s)); err != nil {
		return err
	}
	sets := slices.Compact([]*entrySet{b.entriesOf(s.latest), b.entriesOf(s.target())})
	if sets[0] == nil {
		return fault.Usagef("%s has no entries", s.latest.Mark()).WithHint("publish a new version with --each")
	}
	if err := sets[0].add(ctx, opts.Each); err != nil {
		return err
	}
	if len(sets) > 1 && sets[1] != nil {
		if _, err := sets[1].addMissing(ctx, opts.Each); err != nil {
			return err
		}
	}
	added := slices.SortedFunc(maps.Keys(sets[0].newEntries), nameset.Compare)
	verb := "would add"
	if !opts.DryRun {
		verb = "added"
		for _, set := range sets {
			if err := set.store(ctx); err != nil {
				return err
			}
		}
	}
	if len(added) > 0 && !b.call.WantsJSON() {
		b.call.Notef("%s the entries of %s to %s", verb, view.Names(added), r.Name)
	}
	return nil
}

func (b *Book) syncOne(ctx context.Context, r *Release, opts Sync) (steps []Step, err error) {
	if err := r.checkComplete(); err != nil {
		return nil, err
	}
	deliveries, err := b.missing(ctx, r, opts)
	for _, d := range deliveries {
		step, err := b.step(ctx, d, opts.DryRun)
		if err != nil {
			return steps, err
		}
		if len(step.Machines)+len(step.Missed) > 0 {
			steps = append(steps, step)
		}
	}
	if err == nil && !opts.DryRun && opts.only == nil {
		err = b.tidy(ctx, r)
	}
	return steps, err
}

// missing returns the batches that a release needs.
func (b *Book) missing(ctx context.Context, r *Release, opts Sync) ([]*delivery, error) {
	if r.latest() == nil {
		return nil, nil
	}
	if !r.exists() {
		return b.missingRemoval(ctx, r.latest(), opts)
	}
	s, err := b.survey(ctx, r)
	if err != nil {
		return nil, err
	}
	var concerned, lacking, expired []*machine
	for _, m := range s.machines {
		if opts.only != nil && !opts.only[m.ID] {
			continue
		}
		concerned = append(concerned, m.machine)
		if m.Lacks && (m.State != standing.Failed || opts.Failed) {
			lacking = append(lacking, m.machine)
		}
		if m.Renew && s.latest.judged.batch != nil {
			expired = append(expired, m.machine)
		}
	}
	if len(concerned) == 0 {
		return nil, nil
	}
	if err := b.stopped(s); err != nil {
		return nil, err
	}
	if s.good == nil && opts.only != nil && len(expired) == 0 {
		b.call.Notef("fleet: %s has no good version yet, so no machine catches up with it", r.Name)
	}
	var deliveries []*delivery
	if len(lacking) > 0 {
		d, err := b.deliver(ctx, s.good, lacking, opts.WithEach)
		if err != nil {
			return nil, err
		}
		d.catchUp(b.now())
		d.suitNewcomers(lacking, b.now())
		deliveries = append(deliveries, d)
	}
	if len(expired) > 0 {
		d, err := b.renewal(ctx, s.latest, expired, opts)
		if err != nil {
			return deliveries, err
		}
		deliveries = append(deliveries, d)
	}
	if opts.DryRun {
		return deliveries, nil
	}
	return deliveries, b.sealForJobs(ctx, s, concerned)
}

// renewal returns the batch that gives an unproven version again to the machines whose orders have expired.
func (b *Book) renewal(ctx context.Context, v *Version, machines []*machine, opts Sync) (*delivery, error) {
	if err := b.held(v); err != nil {
		return nil, err
	}
	d, err := b.deliver(ctx, v, machines, opts.WithEach)
	if err != nil {
		return nil, err
	}
	d.reopen(b.now())
	return d, b.continueIn(ctx, d, v.judged.batch)
}

func (b *Book) missingRemoval(ctx context.Context, v *Version, opts Sync) ([]*delivery, error) {
	machines := slices.DeleteFunc(b.holders(v), func(m *machine) bool {
		return opts.only != nil && !opts.only[m.ID] || standing.HasFailed(m.orderFor(v)) && !opts.Failed
	})
	if len(machines) == 0 {
		return nil, nil
	}
	if err := b.checkSigner(v); err != nil {
		return nil, fault.Of(err).WithHint("to remove it yourself: fleet release rm %s", v.Release)
	}
	d, err := b.deliver(ctx, v, machines, false)
	if err != nil {
		return nil, err
	}
	d.catchUp(b.now())
	return []*delivery{d}, nil
}

// sealForJobs makes sure that a job's next version reaches the machines with their entries.
func (b *Book) sealForJobs(ctx context.Context, s *survey, machines []*machine) error {
	set := b.entriesOf(s.latest)
	if set == nil || b.trustOf(s.latest.signer, s.latest.Release) == stranger || b.checkEntries(s.latest) != nil {
		return nil
	}
	if err := set.sealFor(ctx, machines); err != nil {
		return err
	}
	return set.store(ctx)
}

// suitNewcomers makes the orders last as long as the admissions. Machines that have not joined serve nobody, so a batch
// that has only those needs no pacing, and the failure of one does not cancel the others.
func (d *delivery) suitNewcomers(machines []*machine, now time.Time) {
	work := &d.job().Work
	unjoined := 0
	for _, m := range machines {
		if a := m.report.Admission; a != nil {
			unjoined++
			work.Life = min(max(work.Life, a.ExpiresAt.Sub(now)+time.Hour), wire.MaxOrderLife)
		}
	}
	if unjoined == len(machines) {
		d.request.Pacing = wire.Pacing{}
	}
}

// step submits a batch.
func (b *Book) step(ctx context.Context, d *delivery, dryRun bool) (Step, error) {
	step := Step{Release: d.version.Release, Version: d.version.Version, Machines: []string{}}
	plan, err := b.client.Prepare(ctx, d.request)
	if err == nil && !dryRun {
		if err = d.entries.store(ctx); err == nil {
			err = plan.Send(ctx)
		}
	}
	if err != nil {
		return step, err
	}
	for _, e := range plan.Addressees {
		step.add(e)
	}
	return step, nil
}

func (s *Step) add(e *batch.Addressee) {
	if e.Err != nil {
		s.Missed = append(s.Missed, Miss{e.Label(), detailOf(e.Err)})
		return
	}
	s.Machines = append(s.Machines, e.Label())
	s.Batch, s.ExpiresAt = e.Order.Batch, e.Order.ExpiresAt
}

// HasFailed reports whether a machine lacks its order for a reason that needs a person. A withheld entry is no such reason.
func (s Step) HasFailed() bool {
	return s.Error != nil || slices.ContainsFunc(s.Missed, func(m Miss) bool { return m.Error.Code != batch.CodeWithheld })
}
