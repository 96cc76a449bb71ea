package planner

import (
	"cmp"
	"errors"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
)

// Rollback describes what fleet release back does: the machines in Selection go from the version From to the earlier version
// To.
type Rollback struct {
	To        *history.Revision
	Selection history.Selection

	From                 *history.Revision
	TypedSelection       history.Selection // see Delivery.TypedSelection
	HasExplicitToVersion bool              // the user chose the version with --to

	abortedNumber int64 // see history.FullMemberFields
}

// ChooseRollback decides what fleet release back does for the selected machines. If "typed" is nil, it rolls back the
// machines of the latest version or promotion, and returns an error if the user might mean a different version.
func ChooseRollback(r *history.Release, typed *history.Selection) (Rollback, error) {
	rollback, err := chooseRollbackUnchecked(r, typed)
	if err == nil && typed == nil {
		err = cmp.Or(checkNoLostVersionConflict(r, rollback), checkRollbackUnambiguous(r, rollback.From))
	}
	return rollback, err
}

// ChooseRollbackTo is ChooseRollback for --to VERSION. That version must be good, and must select all the machines.
func ChooseRollbackTo(r *history.Release, version string, typed history.Selection) (rollback Rollback, err error) {
	if err := r.CheckNoBlockingGap(); err != nil {
		return rollback, err
	}
	if r.LatestVersionNamed(version) == nil {
		return rollback, r.ErrNoVersion(version)
	}

	rollback = Rollback{TypedSelection: typed, HasExplicitToVersion: true}
	if rollback.From, rollback.Selection, err = resolveRollbackSelection(r, typed); err != nil {
		return rollback, err
	}
	if history.IsGood(rollback.From) && rollback.From.Version == version {
		return rollback, fault.New(fault.Refused, "already_back", "%s is already the version for %s", rollback.From.Mark(), typed).
			WithSteps(remedy.Inspect("to see the machines", "release", "ls", r.Name))
	}

	machines := r.MachinesOf(rollback.Selection)
	rollback.To = history.Find(r.VersionsAndPromotions(), func(v *history.Revision) bool {
		return v.Version == version && history.IsGood(v) && len(history.Filter(machines, v.Selects)) == len(machines)
	})
	if rollback.To == nil {
		return rollback, fault.New(fault.Refused, "version_not_good", "%s=%s is not a good version for all of %s", r.Name, version, typed).
			WithSteps(remedy.Inspect("", "release", "ls", r.Name))
	}

	if err := r.CheckNotHeld(rollback.To); err != nil {
		return rollback, err
	}

	return rollback, r.CheckFilesStored(rollback.To)
}

// chooseRollbackUnchecked picks the latest earlier good version that selected the machines. It skips versions that were rolled
// back before, so that a second rollback does not undo the first.
func chooseRollbackUnchecked(r *history.Release, typed *history.Selection) (Rollback, error) {
	if err := r.CheckNoBlockingGap(); err != nil {
		return Rollback{}, err
	}

	rollback := Rollback{From: r.LatestVersionChange()}
	if errors.Is(rollback.From.UnreadableErr, history.ErrNoTeamKey) {
		return rollback, rollback.From.UnreadableErr
	}

	var err error
	hasRing := rollback.From.OpenedBody != nil
	if typed != nil {
		hasRing = true
		rollback.TypedSelection = *typed
		rollback.From, rollback.Selection, err = resolveRollbackSelection(r, *typed)
	} else if hasRing {
		rollback.Selection = defaultRollbackSelection(r, cmp.Or(revisionAbortedBy(r, rollback.From), rollback.From))
	}

	var machines []*history.Machine
	if err == nil && hasRing {
		machines, err = rollback.Selection.Select(r.TeamMachines)
	}
	if err == nil {
		rollback.To, err = previousGoodVersion(r, rollback.From, machines)
	}
	if err == nil && !hasRing {
		rollback.Selection = rollback.To.Selection()
	}

	return rollback, err
}

// defaultRollbackSelection returns the machines to roll back when the user rolls back v, a version or promotion, without
// selecting any. It starts from v's selection and, if v is good, those of the other good revisions with the same Mark. It
// then excludes the machines that must keep what they have: those that should have a later version and, if v is a failed
// promotion, the pilots that had the version before it.
func defaultRollbackSelection(r *history.Release, v *history.Revision) history.Selection {
	all := r.AssignableVersions()
	parts := v.Selection().Alternatives()
	for _, other := range all {
		isGoodTwin := history.IsGood(other) && other.Mark() == v.Mark()
		if history.IsGood(v) && isGoodTwin && other.OpenedBody != nil {
			parts = append(parts, other.Selection().Alternatives()...)
		}
	}

	ring := history.AnyOf(parts)
	machines, _ := ring.Select(r.TeamMachines) // SetAndValidateBody has parsed each part
	pilots := history.Filter(machines, func(m *history.Machine) bool {
		target := all.Assign(m).Target
		switch {
		case target == nil, target == v:
			return false
		case target.AbortsNumber == v.Number, target.IsAbortingRollbackTo(v): // the machine has only returned from an aborted version
			return false
		case target.Mark() == v.Mark():
			return target.State != v.State
		}
		return target.Mark().Number > v.Mark().Number
	})

	return ring.Without(history.NamesOf(pilots))
}

// resolveRollbackSelection resolves the selection given to fleet release back. It returns the version to roll back, which
// must be the same for all the machines. It also returns the selection restricted to the release's rings, so that a
// rollback never adds a machine to the release.
func resolveRollbackSelection(r *history.Release, typed history.Selection) (from *history.Revision, _ history.Selection, _ error) {
	chosen, err := typed.SelectStrict(r.TeamMachines)
	if err != nil {
		return nil, typed, err
	}

	all := r.AssignableVersions()
	machines := history.Filter(chosen, func(m *history.Machine) bool { return all.Assign(m).LatestSelecting != nil })
	var parts []history.Selection
	blamesTarget := shouldRollBackTarget(r, machines)

	rolledBack := slices.DeleteFunc(r.AssignableVersions(), func(v *history.Revision) bool { return !isAbortComplete(r, v) })
	for _, m := range machines {
		leaves := all.Assign(m).LatestSelecting
		repeatsBack := hasLostRollback(r, m, all.Assign(m).Target)
		if blamesTarget || repeatsBack {
			leaves = all.Assign(m).Target
		}
		if leaves.UnreadableErr != nil {
			return nil, typed, leaves.UnreadableErr
		}

		parts = history.AnyOf(append(parts, leaves.Selection().Alternatives()...)).Alternatives()
		if target := all.Assign(m).Target; target != nil && slices.Contains(rolledBack, leaves) {
			leaves = target // the machine needed no order in that rollback
		}

		if has := r.Revision(m.InstalledVersion(r.Name).Number); has != nil && has.Number > leaves.Mark().Number {
			leaves = has
		} else if runsLostVersion(r, m, leaves) && !repeatsBack {
			leaves = lostVersionPlaceholder(r, m)
		}

		if from != nil && leaves.IsAbortingRollbackTo(from) {
			continue
		}

		if from != nil && from.Mark() != leaves.Mark() && !from.IsAbortingRollbackTo(leaves) {
			return nil, typed, fault.Usagef("the machines are at different versions: %s is at %s, and %s is at %s",
				machines[0].DisplayName(), from.Version, m.DisplayName(), leaves.Version).
				WithSteps(remedy.Inspect("select machines that have the same version; to see them", "release", "ls", r.Name))
		}

		if from != nil && history.IsGood(from) && from.Mark() == leaves.Mark() {
			continue // prefer the good revision, because aborting only its promotion would leave the version on the pilots
		}
		from = leaves
	}

	if from == nil {
		if err := checkNoneOnLostVersion(r, chosen); err != nil {
			return nil, typed, err
		}
		return nil, typed, fault.New(fault.NotFound, wire.CodeNotFound, "no machine in %s matches %s", r.Name, typed)
	}

	if len(typed.Names) > 0 {
		return from, history.Selection{Names: history.NamesOf(machines)}, nil
	}

	for i, part := range parts {
		switch {
		case history.Selection{LabelSelector: part.LabelSelector}.IsSupersetOf(typed):
			parts[i].LabelSelector = typed.LabelSelector
		case !(history.Selection{LabelSelector: typed.LabelSelector}).IsSupersetOf(part):
			parts[i].LabelSelector += "," + typed.LabelSelector
		}
		parts[i].Except = slices.Concat(part.Except, typed.Except)
	}

	return from, history.AnyOf(parts), nil
}

// previousGoodVersion returns the good version that these machines go back to when "from" is rolled back. If "machines" is
// empty, it considers the versions of every ring.
func previousGoodVersion(r *history.Release, from *history.Revision, machines []*history.Machine) (*history.Revision, error) {
	inForce := from.State == history.Good && r.CheckNotHeld(from) == nil
	if inForce && from.TakesBackNumber != 0 {
		return nil, fault.New(fault.Refused, "already_back", "%s was already rolled back to %s", r.Name, from.Version).
			WithSteps(
				remedy.Inspect("to see the machines", "release", "ls", r.Name),
				remedy.Fix("for any other version, publish it again with fleet run --release"),
			)
	}

	concerns := func(v *history.Revision) bool { return len(machines) == 0 || slices.ContainsFunc(machines, v.Selects) }
	rollbacks := slices.DeleteFunc(slices.Clone(r.Revisions), func(v *history.Revision) bool { return v.TakesBackNumber == 0 })
	earlier := slices.DeleteFunc(r.VersionsAndPromotions(), func(v *history.Revision) bool {
		takenBack := history.Find(rollbacks, func(later *history.Revision) bool { return later.TakesBackNumber == v.Mark().Number && concerns(later) }) != nil
		isEarlierGood := v.IsGoodOrUndecided() && v.Mark().Number < from.Mark().Number
		isSameVersion := inForce && v.Version == from.Version
		return !isEarlierGood || !concerns(v) || takenBack || isSameVersion
	})

	if isHeld := func(v *history.Revision) bool {
		return v.AuthorRightsErr != nil
	}; isHeld(from) { // its author's earlier versions are probably held too, so prefer others
		if trusted := slices.DeleteFunc(slices.Clone(earlier), isHeld); len(trusted) > 0 {
			earlier = trusted
		}
	}

	hadVersion := history.Filter(machines, func(m *history.Machine) bool { return history.AssignableVersions(earlier).Assign(m).Target != nil })
	v := history.Find(earlier, func(v *history.Revision) bool {
		same := history.AssignableVersions(slices.DeleteFunc(slices.Clone(earlier), func(other *history.Revision) bool { return other.Mark() != v.Mark() }))
		return v.State == history.Undecided || !slices.ContainsFunc(hadVersion, func(m *history.Machine) bool { return same.Assign(m).Target == nil })
	})

	switch {
	case v == nil && len(earlier) > 0:
		return nil, fault.Usagef("the machines in %s had different previous versions", from.Mark()).
			WithSteps(remedy.Fix("roll back one ring at a time", "release", "back", r.Name, "-l", "SELECTOR").WithPlaceholder())
	case v == nil:
		return nil, fault.New(fault.NotFound, wire.CodeNotFound, "%s has no good version before %s", r.Name, from.Version).
			WithSteps(remedy.Fix("publish a new version"))
	case len(r.Gaps) > 0 && r.Gaps[0].RevisionNumber > v.Number:
		return nil, r.GapError(r.Gaps[0])
	case v.State == history.Undecided:
		return nil, history.UndecidedError(v)
	}

	if err := r.CheckNotHeld(v); err != nil {
		return nil, fault.Of(err).WithSteps(
			remedy.Fix("publish a new version"),
			remedy.Fix("if you trust that version", "release", "keep", r.Name).AsAdmin(),
		)
	}

	return v, r.CheckFilesStored(v)
}
