package release

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// Draft is a version as a command line gives it.
type Draft struct {
	planner.Publication
	Name       string
	Job        batch.Job // without machines
	Each       batch.EachDir
	Pacing     func(machines int) wire.Pacing
	AcceptGap  bool // publish although the depot lacks a version
	HasEnvFile bool
}

// checkDraft returns an error if this key cannot publish a draft in the release's present state.
func (b *Book) checkDraft(ctx context.Context, draft Draft) error {
	r := b.Release(draft.Name)
	if !draft.Job.Work.Window.IsZero() { // an older fleet would catch up without the window
		if err := b.shelf.Team.Mode().RequireUpgraded("--window in a release"); err != nil {
			return err
		}
	}
	if draft.Only {
		if err := b.shelf.RequireFull(r, "--only"); err != nil {
			return err
		}
	}
	missing := r.CheckComplete()
	if missing != nil && draft.AcceptGap {
		missing = b.shelf.RequireFull(r, "--accept-gap")
	}
	if missing == nil {
		return nil
	}
	if own, err := b.shelf.OwnKey(r); err == nil && own.Kind() != wire.SignerFull && r.HasRings {
		missing = r.AskMember(missing)
	}
	return cmp.Or(b.shelf.CheckMaySeal(ctx), missing) // an old list of the team also explains a gap
}

// chooseFor returns the machines of a draft on which the command's key counts.
func (b *Book) chooseFor(r *history.Release, draft Draft) ([]*history.Machine, error) {
	machines, err := draft.Machines.ChooseTyped(r.Machines)
	if err != nil {
		return nil, err
	}
	own, err := b.shelf.OwnKey(r)
	if err != nil {
		return nil, err
	}
	machines = history.Filter(machines, func(m *history.Machine) bool { return own.CountsOn(m.Address) })
	if len(machines) == 0 {
		return nil, fault.New(fault.Refused, wire.OrderNotAllowed, "the key of %s counts on no machine that matches %s", own.Comment, draft.Machines)
	}
	return machines, nil
}

// PlanPublish plans to store a version and submit its batch. If the draft repeats a current version, the plan only adds what
// is missing.
func (b *Book) PlanPublish(ctx context.Context, draft Draft) (*Plan, error) {
	r := b.Release(draft.Name)
	if err := b.checkDraft(ctx, draft); err != nil {
		return nil, err
	}
	machines, err := b.chooseFor(r, draft)
	if err != nil {
		return nil, err
	}
	plan, err := b.planDraft(ctx, r, draft, machines)
	if err != nil {
		return nil, err
	}
	if plan.Has(planner.Installs) {
		if err := b.checkMayBringBack(r, draft.Version); err != nil {
			return nil, err
		}
	}
	plan.Warnings = slices.Concat(plan.Warnings, planner.DowngradeNotes(r, &plan.Preview), planner.WindowNotes(r, draft.Job.Work, machines))
	plan.AddUnchanged(machines)
	if draft.Only || !r.HasRings {
		planner.AddDropped(r, &plan.Preview, draft.Publication)
	}
	plan.AddOthers(r)
	return plan, nil
}

// checkMayBringBack keeps a restarted job from undoing a member's rollback.
func (b *Book) checkMayBringBack(r *history.Release, version string) error {
	own, err := b.shelf.OwnKey(r)
	if err != nil || history.IsFull(own.Signer) {
		return err
	}
	member := planner.TakenBackBy(r, version)
	if member == "" {
		return nil
	}
	return fault.New(fault.Refused, "version_taken_back", "%s has taken back %s=%s, and a limited key cannot bring it back", r.Rights.PersonOf(member), r.Name, version).
		WithSteps(remedy.Fix("publish a new version, or ask a full member to publish this version again"))
}

// planDraft plans the orders of a draft for the machines that it selects.
func (b *Book) planDraft(ctx context.Context, r *history.Release, draft Draft, machines []*history.Machine) (*Plan, error) {
	draft.Options = planner.Options{ExpiryChosen: draft.Job.ExpiryChosen, WindowChosen: draft.Job.WindowChosen, WithEach: draft.Job.WithEach}
	b.sender.draftFiles = draft.Job.Files
	if !draft.Job.ExpiryChosen {
		draft.Job.Work.Life = history.OrderLife
	}
	if b.client.DryRun && len(draft.Job.Work.Files) > 0 { // the upload would find a file that cannot be read
		if _, err := batch.FilesDigest(draft.Job.Files); err != nil {
			return nil, err
		}
	}
	work := &history.Body{Work: draft.Job.Work, Env: draft.Job.Values.Env, Input: draft.Job.Values.Input, Pacing: draft.Pacing(len(planner.Unfrozen(r, machines, draft.Machines))), Machines: draft.Machines}
	work.Work.InTurn = true
	work.PlainEnv = len(work.Env) > 0 && !draft.HasEnvFile
	if earlier := b.earlierPublication(r, draft); earlier != nil {
		if err := b.checkSame(r, earlier, draft, work); err != nil {
			return nil, err
		}
		if b.repeats(r, earlier, draft) {
			repeat, err := planner.PlanRepetition(r, earlier, draft.Publication, work, machines, time.Now())
			if err != nil {
				return nil, err
			}
			return b.sender.planMissingOrders(ctx, r, repeat, draft.Each)
		}
	}
	v, err := b.sender.newVersion(ctx, r, draft.Version, work)
	if err != nil {
		return nil, err
	}
	v.Only = draft.Only && r.HasRings
	for _, g := range r.OpenGaps() {
		v.Lost = append(v.Lost, g.Number)
	}
	if len(work.Work.Files) > 0 {
		v.Files = v.Number
	}
	if draft.Each != "" {
		v.SetID = history.SetID{Entries: v.Number, EachName: draft.Job.Work.Each, EntriesBy: v.Signer}
		err = b.sender.addEntries(ctx, r, v, draft.Each)
	} else {
		err = planner.InheritEntries(r, v)
	}
	if err := cmp.Or(err, planner.CheckEachNotLost(r, v, machines)); err != nil {
		return nil, err
	}
	d := planner.NewDelivery(v, machines)
	d.TakeOptions(draft.Publication, work.Work)
	d.FromDraft = true
	return b.sender.planRevision(ctx, r, d)
}

// earlierPublication is like Release.publication. If the version was published for several rings, it prefers the publication
// that the draft repeats.
func (b *Book) earlierPublication(r *history.Release, draft Draft) *history.Revision {
	last := planner.FindPublication(r, draft.Version)
	ofOtherRing := history.Find(r.Versions(), func(v *history.Revision) bool {
		return v.Version == draft.Version && v.Promotes == 0 && !bytes.Equal(v.Scope, last.Scope) && b.repeats(r, v, draft)
	})
	return cmp.Or(ofOtherRing, last)
}

// repeats reports whether a draft only adds missing orders to the version with its name, which can be nil. With rings,
// the same work for other machines is a new publication.
func (b *Book) repeats(r *history.Release, v *history.Revision, draft Draft) bool {
	if v == nil || !r.IsComplete() || !planner.CanRepeat(r, v) {
		return false
	}
	return !v.Rings || (v.Only || !draft.Only) && bytes.Equal(v.Scope, b.shelf.ScopeOf(r, draft.Machines))
}

// checkSame returns an error unless a draft does what the version with its name does. Other machines can get another window.
func (b *Book) checkSame(r *history.Release, v *history.Revision, draft Draft, work *history.Body) (err error) {
	if len(work.Work.Files) > 0 {
		if work.Work.FilesSHA256, err = batch.FilesDigest(draft.Job.Files); err != nil {
			return err
		}
	}
	digest, err := work.Digest(v)
	same := bytes.Equal(digest, v.Digest)
	if !same && v.Rings && !bytes.Equal(v.Scope, b.shelf.ScopeOf(r, draft.Machines)) {
		digest, err = work.WithoutWindow().Digest(v)
		same = bytes.Equal(digest, v.Digest) || bytes.Equal(digest, v.DigestWithoutWindow)
	}
	if err == nil && (!same || draft.Each != "" && v.Entries == 0) {
		return fault.New(fault.Refused, planner.CodeDiffers, "%s is published with other scripts, files, options or machines, and a version never changes", v.Mark()).
			WithSteps(remedy.Fix("publish this under a new version"))
	}
	return err
}
