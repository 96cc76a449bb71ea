package release

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/view"
)

// ofPromotion returns the part of a body that a promotion chooses. The rest is that of the version.
func (w body) ofPromotion() body {
	return body{Machines: w.Machines, Pacing: w.Pacing, Patch: w.Patch, Work: orderspec.Work{Window: w.Work.Window, NotBefore: w.Work.NotBefore}}
}

// setPromotion is setBody for a promotion. The work comes from the promoted version, so it stays within the limits of that
// version's author.
func (r *Release) setPromotion(v *Revision, opened body) {
	base := v.base
	matches, err := opened.Machines.matcher()
	if err == nil {
		v.selects = matches
	}
	if err != nil || base == nil || base.body == nil || base.Mark() != v.Mark() {
		v.unreadable = fault.New(fault.Refused, CodeMissing, "the promoted version %s is lost or damaged", v.Mark()).WithSteps(remedy.Fix("publish a new version"))
		return
	}
	work := *base.body
	work.Machines, work.Pacing = opened.Machines, opened.Pacing
	work.Work.Window, work.Work.NotBefore = opened.Work.Window, opened.Work.NotBefore
	work.Patch = cmp.Or(opened.Patch, work.Patch)
	v.body = &work
	v.Files, v.setID = base.Files, base.setID
	v.selects = r.withinReach(v, matches)
	v.held = r.checkStillFull(v)
}

// Promotion adds a selection to a good version.
type Promotion struct {
	Version *Revision
	For     Selection
	// Done means that the version has this selection already.
	Done bool

	machines []*machine // those that get an order
	warnings []string
	typed    Selection // see delivery
	doubt    string    // see Plan.Doubt
}

// ChoosePromotion decides which machines get a version. Without a selection, it takes those of the earlier versions.
func (r *Release) ChoosePromotion(version string, typed *Selection) (p Promotion, _ error) {
	if err := cmp.Or(r.requireRings("fleet release promote"), r.checkComplete()); err != nil {
		return p, err
	}
	v := r.publication(version)
	if v == nil {
		return p, r.errNoVersion(version)
	}
	if err := r.checkPromotable(v); err != nil {
		return p, err
	}
	var own, earlier []Selection
	for _, other := range r.inForce() {
		switch {
		case other.unreadable != nil:
			return p, other.unreadable
		case other.Mark().Number < v.Number:
			earlier = append(earlier, other.Selection().parts()...)
		case other.Mark() == v.Mark() && isGood(other):
			own = append(own, other.Selection().parts()...)
		}
	}
	p.Version = v
	switch {
	case typed != nil:
		if _, err := typed.chooseTyped(r.machines); err != nil {
			return p, err
		}
		p.For = *typed
		p.typed = *typed
	case len(earlier) > 0:
		p.For = anyOf(earlier)
	case len(own) > 0:
		p.For = anyOf(own)
	default:
		return p, fault.New(fault.Refused, wire.OrderReplaced, "all machines should have later versions than %s", v.Mark()).WithSteps(remedy.Look("", "release", "ls", r.Name))
	}
	p.Done = p.For.isCoveredBy(own)
	matches, err := p.For.matcher()
	if err != nil || p.Done {
		return p, err
	}
	selected := keep(r.machines, r.withinReach(v, matches))
	for _, other := range r.candidates() {
		waits := func(m *machine) bool { return standing.IsOpen(m.orderFor(v)) && m.orderFor(v).Batch == other.batchID() }
		if other.base == v && other.state == Unproven && slices.ContainsFunc(selected, waits) {
			return p, fault.New(fault.NotYet, "not_yet", "a promotion of %s is under way", v.Mark()).
				WithSteps(remedy.Look("", "order", "wait", other.Submitter+":"+other.batchID()))
		}
	}
	warnings, err := r.judgePilots(v)
	if err != nil {
		return p, err
	}
	p.machines = r.lacking(v, selected)
	if len(p.machines) == 0 {
		return p, r.checkNotOvertaken(v, selected)
	}
	p.warnings = warnings
	if rings := r.describeRings(r.unfrozen(p.machines, p.typed)); typed == nil && len(rings) > 1 {
		p.doubt = fmt.Sprintf("without a selection, %s goes to %d rings: %s", v.Mark(), len(rings), strings.Join(rings, "; "))
	}
	return p, nil
}

// describeRings names the version and the machines of each ring that has some of these machines.
func (r *Release) describeRings(machines []*machine) (rings []string) {
	all := r.candidates()
	// The machines that have returned from an aborted version still belong to their earlier ring.
	published := slices.DeleteFunc(r.candidates(), func(v *Revision) bool { return v.Aborts != 0 })
	names := map[*Revision][]string{}
	for _, m := range machines {
		ring := cmp.Or(published.assign(m).target, all.assign(m).target)
		names[ring] = append(names[ring], m.label())
	}
	for _, v := range all {
		if len(names[v]) > 0 {
			rings = append(rings, v.Version+" on "+view.Names(nameset.Fold(names[v])))
		}
	}
	return rings
}

// judgePilots returns a warning if a version's check fails on some of the machines that have it, and an error if on all.
func (r *Release) judgePilots(v *Revision) (warnings []string, _ error) {
	machines, err := r.survey()
	pilots := slices.DeleteFunc(machines, func(m machineState) bool { return m.has.Number != v.Number })
	var failing []string
	for _, m := range pilots {
		if m.failsCheck() {
			failing = append(failing, m.label())
		}
	}
	if len(failing) == 0 {
		return nil, err
	}
	if len(failing) < len(pilots) {
		return []string{fmt.Sprintf("the health check of %s fails on %s", v.Mark(), view.Names(failing))}, nil
	}
	return nil, fault.New(fault.Refused, "version_not_good", "cannot promote %s, because its health check fails on each machine that has it: %s", v.Mark(), view.Names(failing)).
		WithSteps(
			remedy.Look("to see what to do", "overview"),
			remedy.Fix("if the version is not the cause, fix the machine, or publish the version for all with fleet run --release"),
		)
}

// checkNotOvertaken returns an error if a machine that is not a pilot of a version should have a later number.
func (r *Release) checkNotOvertaken(v *Revision, machines []*machine) error {
	all := r.candidates()
	for _, m := range machines {
		if target := all.assign(m).target; target != nil && target.Mark().Number > v.Number && !v.selects(m) {
			return fault.New(fault.Refused, wire.OrderReplaced, "no machine would get %s, because %s for %s was published after it", v.Mark(), target.Version, m.label()).
				WithSteps(remedy.Fix("publish " + v.Version + " again for these machines with fleet run --release; fleet release get writes its files"))
		}
	}
	return nil
}

func (r *Release) errNoVersion(version string) error {
	return fault.New(fault.NotFound, wire.CodeNotFound, "%s has no version %q", r.Name, version).WithSteps(remedy.Look("", "release", "ls", r.Name))
}

func (r *Release) checkPromotable(v *Revision) error {
	if err := cmp.Or(r.checkUsable(v), r.checkAfterGaps(v)); err != nil {
		return err
	}
	why := ""
	switch {
	case v.state != Good:
		why = StateWords(v.state)
	case v.Number < r.floor():
		why = "was ended by a later version"
	case !slices.Contains(r.inForce(), v) && find(r.revisions, func(later *Revision) bool { return later.TakesBack == v.Number }) != nil:
		why = "was taken back"
	default:
		return r.checkFiles(v)
	}
	return fault.New(fault.Refused, "version_not_good", "cannot promote %s, because it %s", v.Mark(), why).WithSteps(remedy.Look("", "release", "ls", r.Name))
}

// PromoteOptions says how quickly and when the machines of a promotion get the version.
type PromoteOptions struct {
	// Pacing gets the number of machines, and whether the version has --verify, --undo or --reboot.
	Pacing   func(machines int, phased bool) wire.Pacing
	Window   *orderspec.Window
	WithEach bool
}

// PlanPromote plans to store a result of ChoosePromotion, and to submit its batch.
func (b *Book) PlanPromote(ctx context.Context, r *Release, p Promotion, opts PromoteOptions) (*Plan, error) {
	if err := b.shelf.requireFull(r, "fleet release promote"); err != nil {
		return nil, err
	}
	if p.Done {
		plan := emptyPlan(p.Version.Mark())
		plan.addOthers(r)
		return plan, nil
	}
	base := p.Version
	now := time.Now()
	d := newDelivery(base, p.machines)
	d.renewExpiry(now)
	work := &d.body
	if err := opts.Window.Apply(&work.Work, now); err != nil {
		return nil, err
	}
	if !opts.Window.ExpiresSet {
		work.Work.Life = orderLife
	}
	work.Machines = p.For
	orders := len(r.unfrozen(p.machines, p.typed))
	work.Pacing = opts.Pacing(orders, work.Work.Phases != nil)
	v, err := b.sender.newVersion(ctx, r, base.Version, work)
	if err != nil {
		return nil, err
	}
	v.base, v.Promotes = base, base.Number
	v.Files, v.setID = base.Files, base.setID
	v.NoOrders = orders == 0
	work.Work.Release = new(v.Mark())
	d.version = v
	d.typed = p.typed
	d.windowChosen = opts.Window.DailySet
	d.withEach, d.expiryChosen = opts.WithEach, opts.Window.ExpiresSet
	plan, err := b.sender.planRevision(ctx, r, d)
	if err != nil {
		return nil, err
	}
	plan.Warnings = slices.Concat(plan.Warnings, p.warnings, r.downgradeNotes(plan), r.windowNotes(work.Work, p.machines))
	plan.Doubt = p.doubt
	plan.addOthers(r)
	return plan, nil
}
