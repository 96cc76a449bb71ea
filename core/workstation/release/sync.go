package release

import (
	"context"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/view"
)

// Sync says which of the orders that machines lack are left for them.
type Sync struct {
	Failed   bool          // repeat orders that have failed
	Each     batch.EachDir // entries to add first, or ""; the Book must have one release
	WithEach bool
	DryRun   bool
	Only     map[string]bool // the IDs of the machines; nil for all
}

func (s Sync) concerns(m *machine) bool { return s.Only == nil || s.Only[m.ID] }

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
	wire.MachineRef
}

func detailOf(err error) wire.ErrorDetail {
	f := fault.Of(err)
	return wire.ErrorDetail{Code: f.Code, Message: f.Msg, Hint: f.Hint}
}

// Sync works on the releases in their sequence. A failure of one does not stop the others.
func (b *Book) Sync(ctx context.Context, opts Sync) ([]Step, error) {
	if err := b.checkNamed(); err != nil {
		return nil, err
	}
	releases := b.releases
	if !opts.DryRun && len(releases) > 0 {
		if err := b.shelf.requireFull(releases[0], "catching up"); err != nil {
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
	s, err := r.survey()
	if err != nil {
		return err
	}
	if err := r.checkNotHeld(s.latest); err != nil {
		return err
	}
	if err := r.checkCatchingUp(s); err != nil {
		return err
	}
	sets := slices.Compact([]*eachSet{b.sender.entriesOf(r, s.latest), b.sender.entriesOf(r, s.target())})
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
	if len(added) > 0 {
		b.client.Progress.Notef("%s the entries of %s to %s", verb, view.Names(added), r.Name)
	}
	return nil
}

func (b *Book) syncOne(ctx context.Context, r *Release, opts Sync) (steps []Step, err error) {
	plan, err := r.planSync(opts, time.Now())
	if plan.noGood && opts.Only != nil {
		b.client.Progress.Notef("fleet: %s has no good version yet, so no machine catches up with it", r.Name)
	}
	if err == nil && !opts.DryRun && len(plan.concerned) > 0 {
		err = b.sender.sealForJobs(ctx, r, plan.concerned)
	}
	for _, d := range plan.deliveries {
		step, err := b.sender.sendStep(ctx, r, d, opts.DryRun)
		if err != nil {
			return steps, err
		}
		if len(step.Machines)+len(step.Missed) > 0 {
			steps = append(steps, step)
		}
	}
	if err == nil && !opts.DryRun && opts.Only == nil {
		err = b.shelf.tidy(ctx, r)
	}
	return steps, err
}

// sealForJobs makes sure that a job's next version reaches the machines with their entries.
func (s *sender) sealForJobs(ctx context.Context, r *Release, machines []*machine) error {
	set := s.entriesOf(r, r.latest())
	if set == nil || r.isFromStranger(r.latest()) || r.checkEntries(r.latest()) != nil {
		return nil
	}
	if err := set.sealFor(ctx, machines); err != nil {
		return err
	}
	return set.store(ctx)
}

// sendStep submits a batch, and says which machines it has reached.
func (s *sender) sendStep(ctx context.Context, r *Release, d *delivery, dryRun bool) (Step, error) {
	step := Step{Release: r.Name, Version: d.version.Version, Machines: []string{}}
	request, err := s.newRequest(ctx, r, d)
	if err != nil {
		return step, err
	}
	plan, err := s.client.Prepare(ctx, request)
	if err != nil {
		return step, err
	}
	if !dryRun {
		if err := s.entriesOf(r, d.version).store(ctx); err != nil {
			return step, err
		}
		if err := plan.Send(ctx); err != nil {
			return step, err
		}
	}
	for _, e := range plan.Addressees {
		step.add(e)
	}
	return step, nil
}

func (s *Step) add(e *batch.Addressee) {
	if e.Err != nil {
		s.Missed = append(s.Missed, Miss{e.Label(), detailOf(e.Err), wire.RefTo(e.ID, e.Name)})
		return
	}
	s.Machines = append(s.Machines, e.Label())
	s.Batch, s.ExpiresAt = e.Order.Batch, e.Order.ExpiresAt
}

// HasFailed reports whether a machine lacks its order for a reason that needs a person. A withheld entry is no such reason.
func (s Step) HasFailed() bool {
	return s.Error != nil || slices.ContainsFunc(s.Missed, func(m Miss) bool { return m.Error.Code != batch.CodeWithheld })
}
