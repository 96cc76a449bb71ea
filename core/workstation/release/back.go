package release

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// Rollback is an earlier version, and the machines that return to it.
type Rollback struct {
	To  *Revision
	For Selection

	from  *Revision
	typed Selection // see delivery
	exact bool      // the person has named the version
}

// ChooseRollback decides what fleet release back does for the machines of a selection. If that is nil, it takes the machines
// of the latest version or promotion, unless that would be a guess.
func (r *Release) ChooseRollback(typed *Selection) (Rollback, error) {
	rollback, err := r.chooseRollback(typed)
	if err == nil && typed == nil {
		err = cmp.Or(r.checkLatestNotLost(rollback), r.checkOneSuspect(rollback.from))
	}
	return rollback, err
}

// ChooseRollbackTo is ChooseRollback for a version that the person names. It must be a good version for all the machines.
func (r *Release) ChooseRollbackTo(version string, typed Selection) (rollback Rollback, err error) {
	if err := r.checkComplete(); err != nil {
		return rollback, err
	}
	if r.lastNamed(version) == nil {
		return rollback, r.errNoVersion(version)
	}
	rollback = Rollback{typed: typed, exact: true}
	if rollback.from, rollback.For, err = r.narrowBack(typed); err != nil {
		return rollback, err
	}
	if isGood(rollback.from) && rollback.from.Version == version {
		return rollback, fault.New(fault.Refused, "already_back", "%s is already the version for %s", rollback.from.Mark(), typed).
			WithSteps(remedy.Look("to see the machines", "release", "ls", r.Name))
	}
	machines := r.machinesOf(rollback.For)
	rollback.To = find(r.history(), func(v *Revision) bool {
		return v.Version == version && isGood(v) && len(keep(machines, v.selects)) == len(machines)
	})
	if rollback.To == nil {
		return rollback, fault.New(fault.Refused, "version_not_good", "%s=%s is not a good version for all of %s", r.Name, version, typed).
			WithSteps(remedy.Look("", "release", "ls", r.Name))
	}
	if err := r.checkNotHeld(rollback.To); err != nil {
		return rollback, err
	}
	return rollback, r.checkFiles(rollback.To)
}

// chooseRollback chooses the last good version that selected all the machines. It skips versions that were taken back, so that a
// second rollback does not undo the first.
func (r *Release) chooseRollback(typed *Selection) (Rollback, error) {
	if err := r.checkComplete(); err != nil {
		return Rollback{}, err
	}
	rollback := Rollback{from: r.latest()}
	if errors.Is(rollback.from.unreadable, errNoTeamKey) {
		return rollback, rollback.from.unreadable
	}
	var err error
	hasRing := r.rings && rollback.from.body != nil
	if typed != nil {
		hasRing = true
		rollback.typed = *typed
		rollback.from, rollback.For, err = r.narrowBack(*typed)
	} else if hasRing {
		rollback.For = r.ringOf(cmp.Or(r.abortedBy(rollback.from), rollback.from))
	}
	var machines []*machine
	if err == nil && hasRing {
		machines, err = rollback.For.choose(r.machines)
	}
	if err == nil {
		rollback.To, err = r.before(rollback.from, machines)
	}
	if err == nil && !hasRing {
		rollback.For = rollback.To.Selection()
	}
	return rollback, err
}

// ringOf selects the machines of a version or promotion. It leaves out the pilots that should keep a later good version,
// or the same version after a failed promotion.
func (r *Release) ringOf(v *Revision) Selection {
	all := r.candidates()
	parts := v.Selection().parts()
	for _, other := range all {
		if isGood(v) && isGood(other) && other.Mark() == v.Mark() && other.body != nil {
			parts = append(parts, other.Selection().parts()...)
		}
	}
	ring := anyOf(parts)
	machines, _ := ring.choose(r.machines) // setBody has parsed each part
	pilots := keep(machines, func(m *machine) bool {
		target := all.assign(m).target
		switch {
		case target == nil, target == v:
			return false
		case target.Aborts == v.Number, target.restores(v): // the machine has only returned from an aborted version
			return false
		case target.Mark() == v.Mark():
			return target.state != v.state
		}
		return target.Mark().Number > v.Mark().Number
	})
	return ring.without(labelsOf(pilots))
}

// narrowBack returns the version that the selected machines leave, and a selection that adds no machine to the release.
func (r *Release) narrowBack(typed Selection) (from *Revision, _ Selection, _ error) {
	if err := r.requireRings("a selection for fleet release back"); err != nil {
		return nil, typed, err
	}
	chosen, err := typed.chooseTyped(r.machines)
	if err != nil {
		return nil, typed, err
	}
	all := r.candidates()
	machines := keep(chosen, func(m *machine) bool { return all.assign(m).latest != nil })
	var parts []Selection
	blamesTarget := r.blamesTarget(machines)
	rolledBack := slices.DeleteFunc(r.candidates(), func(v *Revision) bool { return !r.isRolledBack(v) })
	for _, m := range machines {
		leaves := all.assign(m).latest
		repeatsBack := r.hasLostBack(m, all.assign(m).target)
		if blamesTarget || repeatsBack {
			leaves = all.assign(m).target
		}
		if leaves.unreadable != nil {
			return nil, typed, leaves.unreadable
		}
		parts = anyOf(append(parts, leaves.Selection().parts()...)).parts()
		if target := all.assign(m).target; target != nil && slices.Contains(rolledBack, leaves) {
			leaves = target // the machine needed no order in that rollback
		}
		if has := r.revision(m.has(r.Name).Number); has != nil && has.Number > leaves.Mark().Number {
			leaves = has
		} else if r.keepsLost(m, leaves) && !repeatsBack {
			leaves = r.lostVersionOf(m)
		}
		if from != nil && leaves.restores(from) {
			continue
		}
		if from != nil && from.Mark() != leaves.Mark() && !from.restores(leaves) {
			return nil, typed, fault.Usagef("%s is at %s, and %s is at %s", machines[0].label(), from.Version, m.label(), leaves.Version).
				WithSteps(remedy.Look("select the machines of one version; to see them", "release", "ls", r.Name))
		}
		if from != nil && isGood(from) && from.Mark() == leaves.Mark() {
			continue // aborting a promotion would leave the version on its pilots
		}
		from = leaves
	}
	if from == nil {
		if err := r.checkNoKeeper(chosen); err != nil {
			return nil, typed, err
		}
		return nil, typed, fault.New(fault.NotFound, wire.CodeNotFound, "no machine of %s matches %s", r.Name, typed)
	}
	if len(typed.Names) > 0 {
		return from, Selection{Names: labelsOf(machines)}, nil
	}
	for i, part := range parts {
		switch {
		case Selection{Selector: part.Selector}.covers(typed):
			parts[i].Selector = typed.Selector
		case !(Selection{Selector: typed.Selector}).covers(part):
			parts[i].Selector += "," + typed.Selector
		}
		parts[i].Except = slices.Concat(part.Except, typed.Except)
	}
	return from, anyOf(parts), nil
}

// before returns the good version to which these machines return from a version. Without machines, any good version fits.
func (r *Release) before(from *Revision, machines []*machine) (*Revision, error) {
	inForce := from.state == Good && r.checkNotHeld(from) == nil
	if inForce && from.TakesBack != 0 {
		return nil, fault.New(fault.Refused, "already_back", "%s is already back at %s", r.Name, from.Version).
			WithSteps(
				remedy.Look("to see the machines", "release", "ls", r.Name),
				remedy.Fix("for any other version, publish it again with fleet run --release"),
			)
	}
	concerns := func(v *Revision) bool { return len(machines) == 0 || slices.ContainsFunc(machines, v.selects) }
	rollbacks := slices.DeleteFunc(slices.Clone(r.revisions), func(v *Revision) bool { return v.TakesBack == 0 })
	earlier := slices.DeleteFunc(r.history(), func(v *Revision) bool {
		takenBack := find(rollbacks, func(later *Revision) bool { return later.TakesBack == v.Mark().Number && concerns(later) }) != nil
		return !v.hidesEarlier() || v.Mark().Number >= from.Mark().Number || !concerns(v) || takenBack || inForce && v.Version == from.Version
	})
	if isHeld := func(v *Revision) bool { return v.held != nil }; isHeld(from) { // also skip the earlier versions of a removed key
		if trusted := slices.DeleteFunc(slices.Clone(earlier), isHeld); len(trusted) > 0 {
			earlier = trusted
		}
	}
	hadVersion := keep(machines, func(m *machine) bool { return candidates(earlier).assign(m).target != nil })
	v := find(earlier, func(v *Revision) bool {
		same := candidates(slices.DeleteFunc(slices.Clone(earlier), func(other *Revision) bool { return other.Mark() != v.Mark() }))
		return v.state == Undecided || !slices.ContainsFunc(hadVersion, func(m *machine) bool { return same.assign(m).target == nil })
	})
	switch {
	case v == nil && len(earlier) > 0:
		return nil, fault.Usagef("the machines of %s had different versions before it", from.Mark()).
			WithSteps(remedy.Fix("take back one ring after the other", "release", "back", r.Name, "-l", "SELECTOR").WithPlaceholder())
	case v == nil:
		return nil, fault.New(fault.NotFound, wire.CodeNotFound, "%s has no good version before %s", r.Name, from.Version).WithSteps(remedy.Fix("publish a new version"))
	case len(r.gaps) > 0 && r.gaps[0].number > v.Number:
		return nil, r.gapError(r.gaps[0])
	case v.state == Undecided:
		return nil, undecidedError(v)
	}
	if err := r.checkNotHeld(v); err != nil {
		return nil, fault.Of(err).WithSteps(
			remedy.Fix("publish a new version"),
			remedy.Fix("if you trust that version", "release", "keep", r.Name).AsAdmin(),
		)
	}
	return v, r.checkFiles(v)
}

// PlanBack plans a result of ChooseRollback. A typed window counts only for the first orders.
func (b *Book) PlanBack(ctx context.Context, r *Release, rollback Rollback, window orderspec.Window) (plan *Plan, err error) {
	if err := b.shelf.requireFull(r, "fleet release back"); err != nil {
		return nil, err
	}
	b.client.Urgent = true
	switch {
	case r.canAbort(rollback) && r.leavesGoodVersion(rollback):
		plan, err = b.planAbortAndReturn(ctx, r, rollback, window)
	case r.canAbort(rollback):
		plan, err = b.planAbort(ctx, r, rollback, window)
	case isGood(rollback.from):
		plan, err = b.planReturn(ctx, r, rollback, window, 0)
	default: // if the command repeats an unfinished rollback, the new rollback takes its place
		plan, err = b.planReturn(ctx, r, rollback, window, rollback.from.Aborts)
	}
	if err != nil {
		return nil, err
	}
	if !rollback.exact {
		plan.Doubt = cmp.Or(r.doubtSecondRollback(rollback), r.doubtFrozenRollback(plan))
	}
	plan.addOthers(r)
	return plan, nil
}

// planReturn plans to publish the earlier version under a new number. See memberFields for "aborts".
func (b *Book) planReturn(ctx context.Context, r *Release, rollback Rollback, window orderspec.Window, aborts int64) (*Plan, error) {
	previous := rollback.To
	work := *previous.body
	work.Machines = rollback.For
	v, err := b.sender.newVersion(ctx, r, previous.Version, &work)
	if err != nil {
		return nil, err
	}
	v.Files, v.setID = previous.Files, previous.setID
	v.Reach = cmp.Or(previous.base, previous).Reach
	if previous.author() != v.signer {
		v.Author = previous.author()
	}
	v.Aborts = aborts
	v.TakesBack = max(rollback.from.TakesBack, previous.TakesBack)
	if rollback.from.hidesEarlier() && r.isLeftBy(rollback) {
		v.TakesBack = rollback.from.Mark().Number
	}
	d := newDelivery(v, keep(r.machines, r.withinReach(v, v.selects)))
	d.typed = rollback.typed
	d.renewExpiry(time.Now())
	if err := b.sender.chooseWindow(d, window); err != nil {
		return nil, err
	}
	plan, err := b.sender.planRevision(ctx, r, d)
	if err != nil {
		return nil, err
	}
	plan.Restores = previous.Mark()
	return plan, nil
}
