package release

import (
	"cmp"
	"errors"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/fault/tooold"
)

// A machine should have the latest good version that selects it. This file has that rule.

// history returns the versions and promotions since the last removal, the highest Mark first. Of those with the same
// Mark, the good ones come first, so that a failed promotion takes nothing from the pilots.
func (r *Release) history() (list []*Revision) {
	for _, v := range r.revisions {
		if v.removes() {
			break
		}
		if !v.NewEntries {
			list = append(list, v)
		}
	}
	rank := map[string]int{Good: 1}
	slices.SortStableFunc(list, func(x, y *Revision) int {
		return cmp.Or(cmp.Compare(y.Mark().Number, x.Mark().Number), cmp.Compare(rank[y.state], rank[x.state]))
	})
	return list
}

// endsEarlier reports whether a revision takes all earlier versions out of use, also for machines that it does not select.
func (r *Release) endsEarlier(v *Revision) bool {
	wasGood := isGood(v) || (v.state == Undecided && v.proved)
	switch {
	case !wasGood:
		return false
	case v.removes(), v.Only:
		return true
	case v.Rings: // the other rings keep their versions
		return false
	case !r.reachesAll(v): // a key with --on must not affect other machines
		return false
	}
	// Without rings, a release has one version at a time. A job must not end the rings by returning to that format.
	followsRings := slices.ContainsFunc(r.revisions, func(other *Revision) bool { return other.Rings && other.Number < v.Number })
	return !followsRings
}

// reachesAll reports whether the first author of a version is free of --on.
func (r *Release) reachesAll(v *Revision) bool { return r.rights.reaches(v.origin(), "") }

// floor returns the number before which all versions have ended, or 0.
func (r *Release) floor() int64 {
	if v := find(r.revisions, r.endsEarlier); v != nil {
		return v.Number
	}
	return 0
}

// candidates is the part of a history that has not ended.
type candidates []*Revision

func (r *Release) candidates() candidates {
	floor := r.floor()
	return slices.DeleteFunc(r.history(), func(v *Revision) bool { return v.Mark().Number < floor })
}

// assignment has the versions that concern one machine. Each can be nil.
type assignment struct {
	latest *Revision // the latest one that selects the machine, in any state
	target *Revision // the latest one that is good or undecided
}

// hidesEarlier reports whether the machines that a version selects must not get an earlier version.
func (v *Revision) hidesEarlier() bool { return v.state == Good || v.state == Undecided }

// assign chooses a machine's version. It skips unproven, failed and cancelled versions, and stops at the first good or
// undecided version that selects the machine.
func (c candidates) assign(m *machine) (a assignment) {
	for _, v := range c {
		if !v.selects(m) {
			continue
		}
		a.latest = cmp.Or(a.latest, v)
		if v.hidesEarlier() {
			a.target = v
			break
		}
	}
	return a
}

// inForce returns the good and undecided versions that a present or future machine should have.
func (r *Release) inForce() (list []*Revision) {
	all := r.candidates()
	targets := map[*Revision]bool{}
	for _, m := range r.machines {
		targets[all.assign(m).target] = true
	}
	later := coverage{rings: map[string]bool{}}
	for _, v := range all {
		if !v.hidesEarlier() {
			continue
		}
		if targets[v] || r.servesFutureMachines(v, later) {
			list = append(list, v)
		}
		if !isGood(v) {
			continue
		}
		later.rings[r.ringKey(v)] = true
		if v.body != nil && r.reachesAll(v) {
			later.selections = append(later.selections, v.Selection().parts()...)
		}
	}
	return list
}

// coverage describes the machines that some good versions select.
type coverage struct {
	rings      map[string]bool // by ringKey
	selections []Selection     // only of readable versions whose authors reach all machines
}

// servesFutureMachines reports whether a new machine could get a version in spite of the later good versions.
func (r *Release) servesFutureMachines(v *Revision, later coverage) bool {
	damaged := v.unreadable != nil && !errors.Is(v.unreadable, errNoTeamKey)
	replacedInRing := v.Rings && later.rings[r.ringKey(v)]
	switch {
	case damaged:
		return false
	case v.body == nil: // a job cannot read selections, and can only compare their digests
		return !replacedInRing
	case !r.reachesAll(v) && replacedInRing: // the same key with --on has published again
		return false
	case v.Selection().isCoveredBy(later.selections):
		return false
	case v.Selection().namesOnly(): // only the replacement of a deleted machine can still match
		return !slices.ContainsFunc(r.machines, v.selects)
	}
	return true
}

// ringKey is the same for versions that have the same selection, and whose authors reach the same machines.
func (r *Release) ringKey(v *Revision) string {
	if r.reachesAll(v) {
		return string(v.Scope)
	}
	return string(v.Scope) + v.origin()
}

// Selection returns the machines that a version is for. Its body must be open.
func (v *Revision) Selection() Selection { return v.body.Machines }

// requireRings returns an error unless the team and the plane are ready for a command.
func (r *Release) requireRings(what string) error {
	switch {
	case !r.rings:
		return fault.New(fault.Refused, "team_not_upgraded", "%s needs a team that is upgraded", what).WithSteps(remedy.Fix("", "team", "upgrade"))
	case !r.planeHasRings:
		return tooold.Plane("for " + what)
	}
	return nil
}

// lacking returns the machines that lack a version, except for those that should have a later one.
func (r *Release) lacking(v *Revision, machines []*machine) []*machine {
	all := r.candidates()
	return keep(machines, func(m *machine) bool {
		target := all.assign(m).target
		knowsTarget := target != nil && target.body != nil // a job cannot read which machines a version selects
		if knowsTarget && target.Mark().Number > v.Mark().Number {
			return false
		}
		return m.lacks(v)
	})
}
