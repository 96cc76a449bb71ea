package release

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/view"
)

// Draft is a version as a command line gives it.
type Draft struct {
	Name, Version string
	Machines      Selection
	Job           batch.Job // without machines
	Each          batch.EachDir
	Pacing        func(machines int) wire.Pacing
	Only          bool // machines outside the selection leave the release
	AcceptGap     bool // publish although the depot lacks a version
	HasEnvFile    bool
}

const codeDiffers = "version_differs"

// checkDraft returns an error if this key cannot publish a draft in the release's present state.
func (b *Book) checkDraft(ctx context.Context, draft Draft) error {
	r := b.Release(draft.Name)
	if !draft.Job.Work.Window.IsZero() { // an older fleet would catch up without the window
		if err := b.shelf.team.Mode().RequireUpgraded("--window in a release"); err != nil {
			return err
		}
	}
	if draft.Only {
		if err := b.shelf.requireFull(r, "--only"); err != nil {
			return err
		}
	}
	missing := r.checkComplete()
	if missing != nil && draft.AcceptGap {
		missing = b.shelf.requireFull(r, "--accept-gap")
	}
	if missing == nil {
		return nil
	}
	if own, err := b.shelf.ownKey(r); err == nil && own.Kind() != wire.SignerFull && r.rings {
		missing = r.askMember(missing)
	}
	return cmp.Or(b.shelf.checkMaySeal(ctx), missing) // an old list of the team also explains a gap
}

// chooseFor returns the machines of a draft on which the command's key counts.
func (b *Book) chooseFor(r *Release, draft Draft) ([]*machine, error) {
	machines, err := draft.Machines.chooseTyped(r.machines)
	if err != nil {
		return nil, err
	}
	own, err := b.shelf.ownKey(r)
	if err != nil {
		return nil, err
	}
	machines = keep(machines, func(m *machine) bool { return own.CountsOn(m.address) })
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
	if plan.Has(Installs) {
		if err := b.checkMayBringBack(r, draft.Version); err != nil {
			return nil, err
		}
	}
	plan.Warnings = slices.Concat(plan.Warnings, r.downgradeNotes(plan), r.windowNotes(draft.Job.Work, machines))
	plan.addUnchanged(machines)
	if draft.Only || !r.rings {
		r.addDropped(plan, draft)
	}
	plan.addOthers(r)
	return plan, nil
}

// addDropped adds the machines that leave the release, because a version ends all earlier versions.
func (r *Release) addDropped(plan *Plan, draft Draft) {
	dropped := plan.unlisted(r.members())
	if len(dropped) == 0 {
		return
	}
	for _, m := range dropped {
		plan.add(m, Outcome{Effect: Effect{Action: Leaves, Reason: "once " + draft.Version + " is good"}, Outside: true})
	}
	plan.Warnings = append(plan.Warnings, fmt.Sprintf("once %s is good, these machines leave %s: %s", draft.Version, r.Name, view.Names(labelsOf(dropped))))
	if !draft.Only {
		plan.Warnings = append(plan.Warnings, "for versions that let the other machines stay, an administrator first runs: fleet team upgrade")
	}
}

// checkMayBringBack keeps a restarted job from undoing a member's rollback.
func (b *Book) checkMayBringBack(r *Release, version string) error {
	own, err := b.shelf.ownKey(r)
	if err != nil || isFull(own.Signer) {
		return err
	}
	member := r.takenBackBy(version)
	if member == "" {
		return nil
	}
	return fault.New(fault.Refused, "version_taken_back", "%s has taken back %s=%s, and a limited key cannot bring it back", r.rights.personOf(member), r.Name, version).
		WithSteps(remedy.Fix("publish a new version, or ask a full member to publish this version again"))
}

// takenBackBy returns the key that has taken back the version with this name. It returns "" if there is no such key, or if
// a member has published or promoted the version since.
func (r *Release) takenBackBy(version string) string {
	for _, v := range r.revisions {
		left := r.revision(v.TakesBack)
		switch {
		case v.Version == version && v.isAborted():
			return v.verdict.signer
		case v.Version == version && !v.NewEntries && r.rights.wasFull(v.signer):
			return ""
		case left != nil && left.Version == version:
			return v.signer
		}
	}
	return ""
}

// planDraft plans the orders of a draft for the machines that it selects.
func (b *Book) planDraft(ctx context.Context, r *Release, draft Draft, machines []*machine) (*Plan, error) {
	if !draft.Job.ExpiryChosen {
		draft.Job.Work.Life = orderLife
	}
	if b.client.DryRun && len(draft.Job.Work.Files) > 0 { // the upload would find a file that cannot be read
		if _, err := batch.FilesDigest(draft.Job.Files); err != nil {
			return nil, err
		}
	}
	work := &body{Work: draft.Job.Work, Env: draft.Job.Values.Env, Input: draft.Job.Values.Input, Pacing: draft.Pacing(len(r.unfrozen(machines, draft.Machines))), Machines: draft.Machines}
	work.Work.InTurn = true
	work.PlainEnv = len(work.Env) > 0 && !draft.HasEnvFile
	if earlier := b.earlierPublication(r, draft); earlier != nil {
		if err := b.checkSame(r, earlier, draft, work); err != nil {
			return nil, err
		}
		if b.repeats(r, earlier, draft) {
			repeat, err := r.planRepetition(earlier, draft, work, machines, time.Now())
			if err != nil {
				return nil, err
			}
			return b.sender.planMissingOrders(ctx, r, repeat)
		}
	}
	v, err := b.sender.newVersion(ctx, r, draft.Version, work)
	if err != nil {
		return nil, err
	}
	v.Only = draft.Only && r.rings
	for _, g := range r.openGaps() {
		v.Lost = append(v.Lost, g.number)
	}
	if len(work.Work.Files) > 0 {
		v.Files = v.Number
	}
	if draft.Each != "" {
		v.setID = setID{v.Number, draft.Job.Work.Each, v.signer}
		err = b.sender.addEntries(ctx, r, v, draft.Each)
	} else {
		err = r.inheritEntries(v)
	}
	if err := cmp.Or(err, r.checkEachNotLost(v, machines)); err != nil {
		return nil, err
	}
	d := newDelivery(v, machines)
	d.takeOptions(draft.Job)
	d.typed = draft.Machines
	d.files = draft.Job.Files
	return b.sender.planRevision(ctx, r, d)
}

// takeOptions gives the orders the times and the options of a command line.
func (d *delivery) takeOptions(typed batch.Job) {
	d.body.Work.NotBefore = typed.Work.NotBefore
	d.body.Work.Until = typed.Work.Until
	d.body.Work.Life = typed.Work.Life
	d.expiryChosen = typed.ExpiryChosen
	d.withEach = typed.WithEach
	d.windowChosen = typed.WindowChosen
}

// lastNamed returns the latest version with this name since the release was last removed, or nil.
func (r *Release) lastNamed(name string) *Revision {
	return find(r.history(), func(v *Revision) bool { return v.Version == name && v.Promotes == 0 })
}

// publication is like lastNamed. But if a rollback has restored the version on only some machines, it returns the
// publication that the other machines still have.
func (r *Release) publication(name string) *Revision {
	last := r.lastNamed(name)
	if last == nil || last.Aborts == 0 {
		return last
	}
	if v := find(r.inForce(), func(v *Revision) bool { return v.Version == name && v.Aborts == 0 }); v != nil {
		return cmp.Or(v.base, v)
	}
	return last
}

// earlierPublication is like Release.publication. If the version was published for several rings, it prefers the publication
// that the draft repeats.
func (b *Book) earlierPublication(r *Release, draft Draft) *Revision {
	last := r.publication(draft.Version)
	ofOtherRing := find(r.history(), func(v *Revision) bool {
		return v.Version == draft.Version && v.Promotes == 0 && !bytes.Equal(v.Scope, last.Scope) && b.repeats(r, v, draft)
	})
	return cmp.Or(ofOtherRing, last)
}

// repeats reports whether a draft only adds missing orders to the version with its name, which can be nil. With rings,
// the same work for other machines is a new publication.
func (b *Book) repeats(r *Release, v *Revision, draft Draft) bool {
	if v == nil || !r.isComplete() || !r.canRepeat(v) {
		return false
	}
	return !v.Rings || (v.Only || !draft.Only) && bytes.Equal(v.Scope, b.shelf.scopeOf(r, draft.Machines))
}

// inheritEntries gives a new version without --each the entries of the version before it.
func (r *Release) inheritEntries(v *Revision) error {
	if !r.exists() {
		return nil
	}
	before := r.history()[0]
	if r.rings { // the entries of a version that has failed, or is still being tried, do not spread to other rings
		before = cmp.Or(find(r.history(), func(other *Revision) bool {
			return other.Entries != 0 && (other.state == Good || !other.Rings || bytes.Equal(other.Scope, v.Scope))
		}), before)
	}
	v.setID, v.body.Work.Each = before.setID, before.EachName
	if slices.ContainsFunc(v.body.Work.Files, func(name orderspec.FileName) bool { return name.String() == string(v.EachName) }) {
		return fault.Usagef("--file and the entries of %s both have the last name %s", r.Name, string(v.EachName))
	}
	return r.checkEntries(before)
}

// digest identifies the work of a version, without its times and pacing. In a team without rings, it includes the selection.
func (w body) digest(v *Revision) ([]byte, error) {
	if v.Rings {
		w.Machines = Selection{}
	}
	w.Pacing, w.Files = wire.Pacing{}, nil
	w.Patch = nil
	w.PlainEnv = false
	w.Work.Release, w.Work.Each = nil, ""
	w.Work.GuardFiles = false
	w.Work.NotBefore = time.Time{}
	w.Work.Until = time.Time{}
	w.Work.Life = 0
	text, err := json.Marshal(w)
	return orderspec.SlowDigest(strconv.AppendInt([]byte("fleet release "), v.Number, 10), text), err
}

func (w body) withoutWindow() body {
	w.Work.Window = ""
	return w
}

// checkSame returns an error unless a draft does what the version with its name does. Other machines can get another window.
func (b *Book) checkSame(r *Release, v *Revision, draft Draft, work *body) (err error) {
	if len(work.Work.Files) > 0 {
		if work.Work.FilesSHA256, err = batch.FilesDigest(draft.Job.Files); err != nil {
			return err
		}
	}
	digest, err := work.digest(v)
	same := bytes.Equal(digest, v.Digest)
	if !same && v.Rings && !bytes.Equal(v.Scope, b.shelf.scopeOf(r, draft.Machines)) {
		digest, err = work.withoutWindow().digest(v)
		same = bytes.Equal(digest, v.Digest) || bytes.Equal(digest, v.DigestWithoutWindow)
	}
	if err == nil && (!same || draft.Each != "" && v.Entries == 0) {
		return fault.New(fault.Refused, codeDiffers, "%s is published with other scripts, files, options or machines, and a version never changes", v.Mark()).
			WithSteps(remedy.Fix("publish this under a new version"))
	}
	return err
}
