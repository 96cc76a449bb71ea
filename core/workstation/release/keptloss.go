package release

import (
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/workstation/view"
)

// This file is about the machines that keep a version or an entry after a member has accepted its loss.

// keepsLost reports whether a machine has a lost version, and no later version has taken its place. target can be nil.
func (r *Release) keepsLost(m *machine, target *Revision) bool {
	has := m.has(r.Name).Number
	return r.isLost(has) && has > r.floor() && (target == nil || has > target.Mark().Number)
}

// keepersOfLost returns the machines with a lost version that no version in the depot selects.
func (r *Release) keepersOfLost() []*machine {
	all := r.candidates()
	return keep(r.machines, func(m *machine) bool {
		isRemoved := r.latest() != nil && r.latest().removes() && r.head() > m.has(r.Name).Number
		return r.keepsLost(m, nil) && all.assign(m).latest == nil && !isRemoved
	})
}

// describeKeeper describes a machine of keepersOfLost.
func (r *Release) describeKeeper(m *machine) MachineSummary {
	s := machineState{machine: m, has: m.has(r.Name), lost: true}
	s.State = standing.Ahead
	if s.has.Unhealthy || s.has.CheckStopped {
		s.State = standing.Unhealthy
	}
	return s.describe()
}

// checkNotAllLost returns an error if only machines still have the release.
func (r *Release) checkNotAllLost() error {
	keepers := r.keepersOfLost()
	if r.exists() || len(keepers) == 0 {
		return nil
	}
	return fault.New(fault.Refused, CodeMissing, "the depot has lost all versions of %s, which stays on %s", r.Name, view.Names(labelsOf(keepers))).
		WithSteps(
			remedy.Fix("publish a version of "+r.Name+" again, with --each if it had such files"),
			remedy.Remove("if you no longer need it", "release", "rm", r.Name).
				Destroying("the release, with its health check on all machines"),
		)
}

// entryOn returns the highest number that a machine's entry can have. An old agent does not report that number, so fleet
// assumes that a lost version brought a new entry.
func (r *Release) entryOn(m *machine) int64 {
	has := m.has(r.Name)
	if has.Entry == 0 && r.isLost(has.Number) {
		return has.Number
	}
	return has.Entry
}

// needsLostEach reports whether v would run without the secret that a machine got with a lost version. v can be nil.
func (r *Release) needsLostEach(m *machine, v *Revision) bool {
	return (v == nil || v.Entries == 0) && r.keepsLost(m, nil) && r.isLost(m.has(r.Name).Entry)
}

// checkEachNotLost returns an error if a new version lacks entries only because the depot has lost them.
func (r *Release) checkEachNotLost(v *Revision, machines []*machine) error {
	needing := keep(machines, func(m *machine) bool { return r.needsLostEach(m, v) })
	if len(needing) == 0 {
		return nil
	}
	return fault.New(fault.Refused, CodeMissing, "the depot has lost the files of --each that %s has on %s", r.Name, view.Names(labelsOf(needing))).
		WithSteps(remedy.Fix("publish this version with --each and the directory that has them"))
}

// hasLostEntry reports whether the depot may have only an earlier entry for a machine than the machine itself. The
// machine would get no order for the next version.
func (r *Release) hasLostEntry(m machineState) bool {
	if m.target == nil || m.target.Entries == 0 || !r.isLost(r.entryOn(m.machine)) {
		return false
	}
	return find(r.setsFor(m.target, m.machine), func(v *Revision) bool {
		return v.Entries > r.entryOn(m.machine) && (!v.NewEntries || v.selects(m.machine))
	}) == nil
}

// mayLackPromotion reports whether a lost promotion can explain why a machine has a later version than it should have.
func (r *Release) mayLackPromotion(m machineState) bool {
	v := r.revision(m.has.Number)
	if v == nil || m.target == nil || v.Number <= m.target.Mark().Number {
		return false
	}
	isLater := func(s span) bool { return s.First > v.Number }
	return slices.ContainsFunc(r.lostSpans(), isLater) && v == r.lastNamed(v.Version) && v.TakesBack == 0 && r.checkPromotable(v) == nil
}

// lostVersionOf returns a placeholder for a machine's lost version, from which a rollback can start.
func (r *Release) lostVersionOf(m *machine) *Revision {
	has := m.has(r.Name)
	return &Revision{versionDoc: versionDoc{header: header{Release: r.Name, Number: has.Number}, Version: view.Clean(has.Version)}}
}

// hasLostBack reports whether the depot has lost the rollback that took a machine away from its target. target can be nil.
func (r *Release) hasLostBack(m *machine, target *Revision) bool {
	name := m.has(r.Name).Version
	if target == nil || target.TakesBack != 0 || target.Version == name || !r.keepsLost(m, target) {
		return false
	}
	return find(r.history(), func(v *Revision) bool {
		return v.Version == name && v.hidesEarlier() && v.Mark().Number < target.Mark().Number
	}) != nil
}

// LostBack is a fleet release back that the depot has lost, so that other machines get the version that was taken back.
type LostBack struct {
	From     string
	Machines []string    // those that have gone back
	Repeats  []*BackHint // for the whole ring, and for these machines alone, because the selection is lost too
}

// findLostBack returns the first lost rollback that nobody has repeated, or nil.
func (r *Release) findLostBack(machines []machineState) *LostBack {
	var from *Revision
	var names []string
	for _, m := range machines {
		if r.hasLostBack(m.machine, m.target) && !standing.IsOpen(m.Order) && (from == nil || from == m.target) {
			from = m.target
			names = append(names, m.label())
		}
	}
	if from == nil {
		return nil
	}
	lost := &LostBack{From: from.Version, Machines: names}
	ring := r.hintBack(from)
	if ring != nil {
		lost.Repeats = append(lost.Repeats, ring)
	}
	if named := r.hintBackByName(names...); named != nil && (ring == nil || !slices.Equal(ring.Machines, names)) {
		lost.Repeats = append(lost.Repeats, named)
	}
	return lost
}

// hintBackByName returns nil if these machines have no common rollback.
func (r *Release) hintBackByName(names ...string) *BackHint {
	rollback, err := r.chooseRollback(&Selection{Names: names})
	if err != nil {
		return nil
	}
	return &BackHint{From: rollback.from.Version, To: rollback.To.Version, Machines: rollback.For.Names, Args: append([]string{r.Name}, rollback.For.Names...)}
}

// hintBackFromLost returns nil if the machines of one lost version have no rollback to another version.
func (r *Release) hintBackFromLost(machines ...*machine) *BackHint {
	has := machines[0].has(r.Name)
	back := r.hintBackByName(labelsOf(machines)...)
	if back == nil || back.To == has.Version {
		return nil
	}
	back.From = view.Clean(has.Version)
	return back
}

// checkLatestNotLost returns an error if a rollback without a selection could mean a lost version, or would replace a lost
// version on a machine. It allows repeating a lost rollback.
func (r *Release) checkLatestNotLost(rollback Rollback) error {
	all := r.candidates()
	returning, _ := rollback.For.choose(r.machines) // setBody has parsed each part
	for _, m := range r.machines {
		has := m.has(r.Name)
		if !r.keepsLost(m, all.assign(m).target) || has.Version == rollback.To.Version {
			continue
		}
		if has.Number < rollback.from.Number && !slices.Contains(returning, m) {
			continue
		}
		same := keep(r.machines, func(other *machine) bool { return other.has(r.Name).Number == has.Number })
		first := remedy.Fix("to replace the lost version, publish a new version for " + view.Names(labelsOf(same)))
		if back := r.hintBackFromLost(same...); back != nil {
			first = back.Step("to")
		}
		return fault.Usagef("%s has %s, which the depot has lost, so name the machines that go back", m.label(), view.Clean(has.String())).
			WithSteps(first, r.rollbackStep(rollback.from))
	}
	return nil
}

// checkNoKeeper returns an error if one of these machines has only a lost version, and so no rollback.
func (r *Release) checkNoKeeper(machines []*machine) error {
	for _, m := range r.keepersOfLost() {
		if slices.Contains(machines, m) {
			return fault.New(fault.Refused, CodeMissing, "the depot has lost %s, and has no other version for %s", view.Clean(m.has(r.Name).String()), m.label()).
				WithSteps(remedy.Fix("publish a version for that machine with fleet run --release"))
		}
	}
	return nil
}
