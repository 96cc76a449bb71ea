package planner

import (
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/release/history"
)

// After the depot loses a version or per-machine file, for example in a restore, machines may still have it. Once a
// member accepts the loss, they keep it until they get a later one. This file handles those machines.

// runsLostVersion reports whether a machine still runs a version that the depot lost, and that is newer than its target.
// "target" can be nil.
func runsLostVersion(r *history.Release, m *history.Machine, target *history.Revision) bool {
	has := m.InstalledVersion(r.Name).Number
	isAheadOfTarget := target == nil || has > target.Mark().Number
	return r.IsLossAccepted(has) && has > r.OldestAssignableNumber() && isAheadOfTarget
}

// ringlessOnLostVersions returns the machines that run a lost version, and that no remaining version selects.
func ringlessOnLostVersions(r *history.Release) []*history.Machine {
	all := r.AssignableVersions()
	return history.Filter(r.TeamMachines, func(m *history.Machine) bool {
		isRemoved := r.LatestVersionChange() != nil && r.LatestVersionChange().IsRemoval() && r.LastNumber() > m.InstalledVersion(r.Name).Number
		return runsLostVersion(r, m, nil) && all.Assign(m).LatestSelecting == nil && !isRemoved
	})
}

// summarizeLostVersionMachine returns the summary of a machine from ringlessOnLostVersions.
func summarizeLostVersionMachine(r *history.Release, m *history.Machine) MachineSummary {
	s := MachineState{Machine: m, InstalledVersion: m.InstalledVersion(r.Name), RunsLostVersion: true,
		State: releasestate.Ahead}
	if s.InstalledVersion.Unhealthy || s.InstalledVersion.HealthCheckStopped {
		s.State = releasestate.Unhealthy
	}
	return s.summary()
}

// CheckNotAllLost returns an error if the depot has lost every version of the release, while machines still run one.
func CheckNotAllLost(r *history.Release) error {
	keepers := ringlessOnLostVersions(r)
	if r.Exists() || len(keepers) == 0 {
		return nil
	}
	return fault.New(fault.Refused, history.CodeMissing,
		"the depot has lost all versions of %s, which is still installed on %s", r.Name, phrase.JoinNamesTruncated(history.NamesOf(keepers))).
		WithSteps(
			remedy.Fix("publish a version of "+r.Name+" again, with --each if it had per-machine files"),
			remedy.Remove("if you no longer need it", "release", "rm", r.Name).
				Destroying("the release and its health check on all machines"),
		)
}

// installedEntrySet returns the number of the set that the machine's per-machine file came from. An old agent does not report it,
// so if the machine runs a lost version, fleet assumes the worst: that the file came with that version.
func installedEntrySet(r *history.Release, m *history.Machine) int64 {
	has := m.InstalledVersion(r.Name)
	if has.EachEntryNumber == 0 && r.IsLossAccepted(has.Number) {
		return has.Number
	}
	return has.EachEntryNumber
}

// wouldLackLostEntry reports whether the machine got its per-machine file with a lost version, and v has no per-machine
// files, so that v would run without the secret. v can be nil.
func wouldLackLostEntry(r *history.Release, m *history.Machine, v *history.Revision) bool {
	if v != nil && v.EntriesRevision != 0 {
		return false
	}
	return runsLostVersion(r, m, nil) && r.IsLossAccepted(m.InstalledVersion(r.Name).EachEntryNumber)
}

// checkEntriesNotLost returns an error if a new version would have inherited per-machine files that the depot has lost.
// The user must pass --each again.
func checkEntriesNotLost(r *history.Release, v *history.Revision, machines []*history.Machine) error {
	needing := history.Filter(machines, func(m *history.Machine) bool { return wouldLackLostEntry(r, m, v) })
	if len(needing) == 0 {
		return nil
	}
	return fault.New(fault.Refused, history.CodeMissing,
		"the depot has lost the per-machine files that %s uses on %s", r.Name, phrase.JoinNamesTruncated(history.NamesOf(needing))).
		WithSteps(remedy.Fix("publish this version with --each and the directory that contains them"))
}

// hasLostEntry reports whether the depot lost the machine's current per-machine file, and has no newer one. Machines
// refuse older files, so it would get no order for the next version.
func hasLostEntry(r *history.Release, m MachineState) bool {
	if m.Target == nil || m.Target.EntriesRevision == 0 || !r.IsLossAccepted(installedEntrySet(r, m.Machine)) {
		return false
	}
	return history.Find(r.EntrySourceRevisions(m.Target, m.Machine), func(v *history.Revision) bool {
		if v.EntriesRevision <= installedEntrySet(r, m.Machine) {
			return false
		}
		return !v.OnlyNewEntries || v.Selects(m.Machine)
	}) == nil
}

// promotionMayBeLost reports whether the depot may have lost a promotion to this machine. The sign is that the machine
// runs a newer version than it should have, and that a member accepted the loss of revisions from after that version.
func promotionMayBeLost(r *history.Release, m MachineState) bool {
	v := r.Revision(m.InstalledVersion.Number)
	if v == nil || m.Target == nil || v.Number <= m.Target.Mark().Number {
		return false
	}
	isLater := func(s history.RevisionRange) bool { return s.First > v.Number }
	return slices.ContainsFunc(r.AcceptedLossRanges(), isLater) && v == r.LatestVersionNamed(v.Version) &&
		v.TakesBackNumber == 0 && checkPromotable(r, v) == nil
}

// lostVersionPlaceholder returns a placeholder for a machine's lost version, from which a rollback can start.
func lostVersionPlaceholder(r *history.Release, m *history.Machine) *history.Revision {
	has := m.InstalledVersion(r.Name)
	return &history.Revision{Release: r.Name, Number: has.Number, Version: phrase.Sanitize(has.Version)}
}

// hasLostRollback reports whether the machine was probably rolled back from "target" by a rollback that the depot has since
// lost. The sign is that the machine runs a lost revision that is newer than "target", but has the name of an earlier
// good version. "target" can be nil.
func hasLostRollback(r *history.Release, m *history.Machine, target *history.Revision) bool {
	name := m.InstalledVersion(r.Name).Version
	isOtherPublishedVersion := target != nil && target.TakesBackNumber == 0 && target.Version != name
	if !isOtherPublishedVersion || !runsLostVersion(r, m, target) {
		return false
	}
	return history.Find(r.VersionsAndPromotions(), func(v *history.Revision) bool {
		return v.Version == name && v.IsGoodOrUndecided() && v.Mark().Number < target.Mark().Number
	}) != nil
}

// LostRollback describes a rollback that the depot has lost. Until someone repeats it, other machines get the version that
// was rolled back.
type LostRollback struct {
	FromVersion string
	Machines    []string        // the machines that were rolled back
	RepeatHints []*RollbackHint // for the whole ring, and for these machines alone, because the selection is lost too
}

// findLostRollback returns the first lost rollback that nobody has repeated, or nil.
func findLostRollback(r *history.Release, machines []MachineState) *LostRollback {
	var from *history.Revision
	var names []string
	for _, m := range machines {
		sharesTarget := from == nil || from == m.Target
		if hasLostRollback(r, m.Machine, m.Target) && !releasestate.IsOrderOpen(m.OpenOrFailedOrder) && sharesTarget {
			from = m.Target
			names = append(names, m.DisplayName())
		}
	}

	if from == nil {
		return nil
	}

	lost := &LostRollback{FromVersion: from.Version, Machines: names}
	ring := rollbackHintFor(r, from)
	if ring != nil {
		lost.RepeatHints = append(lost.RepeatHints, ring)
	}

	ringHasSameMachines := ring != nil && slices.Equal(ring.Machines, names)
	if named := rollbackHintByName(r, names...); named != nil && !ringHasSameMachines {
		lost.RepeatHints = append(lost.RepeatHints, named)
	}

	return lost
}

// rollbackHintByName returns the command that rolls back the named machines, or nil if one command cannot do that.
func rollbackHintByName(r *history.Release, names ...string) *RollbackHint {
	rollback, err := chooseRollbackUnchecked(r, &history.Selection{Names: names})
	if err != nil {
		return nil
	}
	return &RollbackHint{From: rollback.From.Version, To: rollback.To.Version, Machines: rollback.Selection.Names,
		Args:                     append([]string{r.Name}, rollback.Selection.Names...),
		hasMachineWithoutVersion: hasMachineWithoutVersion(r, r.MachinesOf(rollback.Selection))}
}

// rollbackHintFromLost returns the command that rolls back machines that share a lost version, or nil if there is no other
// version to go back to.
func rollbackHintFromLost(r *history.Release, machines ...*history.Machine) *RollbackHint {
	has := machines[0].InstalledVersion(r.Name)
	back := rollbackHintByName(r, history.NamesOf(machines)...)
	if back == nil || back.To == has.Version {
		return nil
	}
	back.From = phrase.Sanitize(has.Version)
	return back
}

// checkNoLostVersionConflict returns an error if fleet release back without a selection is ambiguous, because a machine runs a
// version that the depot has lost. Either the lost version is the newest, so the user may mean to roll back that one,
// or the rollback would overwrite it. A machine is no obstacle if its lost version has the name that the rollback
// returns to, as when the user repeats a lost rollback.
func checkNoLostVersionConflict(r *history.Release, rollback Rollback) error {
	all := r.AssignableVersions()
	returning, _ := rollback.Selection.Select(r.TeamMachines) // SetAndValidateBody has parsed each part
	for _, m := range r.TeamMachines {
		has := m.InstalledVersion(r.Name)
		if !runsLostVersion(r, m, all.Assign(m).Target) || has.Version == rollback.To.Version {
			continue
		}
		if has.Number < rollback.From.Number && !slices.Contains(returning, m) {
			continue
		}

		same := history.Filter(r.TeamMachines, func(other *history.Machine) bool { return other.InstalledVersion(r.Name).Number == has.Number })
		first := remedy.Fix("to replace the lost version, publish a new version for " + phrase.JoinNamesTruncated(history.NamesOf(same)))
		if back := rollbackHintFromLost(r, same...); back != nil {
			first = back.Step("to")
		}

		return fault.Usagef("%s has version %s, which is missing from the depot; specify which machines to roll back",
			m.DisplayName(), phrase.Sanitize(has.String())).
			WithSteps(first, rollbackRemedyStep(r, rollback.From))
	}

	return nil
}

// checkNoneOnLostVersion returns an error if one of these machines cannot be rolled back, because it runs a lost version and no
// other version selects it.
func checkNoneOnLostVersion(r *history.Release, machines []*history.Machine) error {
	for _, m := range ringlessOnLostVersions(r) {
		if slices.Contains(machines, m) {
			return fault.New(fault.Refused, history.CodeMissing, "version %s is missing from the depot, and no other version targets %s",
				phrase.Sanitize(m.InstalledVersion(r.Name).String()), m.DisplayName()).
				WithSteps(remedy.Fix("publish a version for that machine with fleet run --release"))
		}
	}
	return nil
}
