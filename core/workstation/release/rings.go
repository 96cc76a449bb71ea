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
func (r *Release) history() (list []*Version) {
	for _, v := range r.versions {
		if v.removes() {
			break
		}
		if !v.NewEntries {
			list = append(list, v)
		}
	}
	rank := map[string]int{Good: 1}
	slices.SortStableFunc(list, func(x, y *Version) int {
		return cmp.Or(cmp.Compare(y.Mark().Number, x.Mark().Number), cmp.Compare(rank[y.state], rank[x.state]))
	})
	return list
}

// endsEarlier reports whether no machine should have a version before this one. A job cannot achieve that by writing the
// format without rings into a release that has them.
func (r *Release) endsEarlier(v *Version) bool {
	wasGood := v.state == Good || v.state == Undecided && v.proved
	if !wasGood {
		return false
	}
	if v.removes() || v.Only {
		return true
	}
	return !v.Rings && r.rights.reaches(v.origin(), "") && find(r.versions, func(other *Version) bool { return other.Rings && other.Number < v.Number }) == nil
}

// floor returns the number before which all versions have ended, or 0.
func (r *Release) floor() int64 {
	if v := find(r.versions, r.endsEarlier); v != nil {
		return v.Number
	}
	return 0
}

// candidates is the part of a history that has not ended.
type candidates []*Version

func (r *Release) candidates() candidates {
	floor := r.floor()
	return slices.DeleteFunc(r.history(), func(v *Version) bool { return v.Mark().Number < floor })
}

// assignment has the versions that concern one machine. Each can be nil.
type assignment struct {
	latest *Version // the latest one that selects the machine, in any state
	target *Version // the latest one that is good or undecided
}

func (v *Version) hidesEarlier() bool { return v.state == Good || v.state == Undecided }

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

// inForce returns the good and undecided versions that some machine should have, now or when it comes. A job cannot read
// selections, so it gets all but those that have a later good version with the same selection.
func (r *Release) inForce() (list []*Version) {
	all := r.candidates()
	targets := map[*Version]bool{}
	for _, m := range r.machines {
		targets[all.assign(m).target] = true
	}
	var later []Selection
	scopes := map[string]bool{}
	for _, v := range all {
		if !v.hidesEarlier() {
			continue
		}
		overtaken := v.Rings && scopes[r.ringKey(v)]
		if v.body != nil {
			selection := v.Selection()
			sameKey := overtaken && !r.rights.reaches(v.origin(), "")
			overtaken = sameKey || selection.isCoveredBy(later) || selection.namesOnly() && slices.ContainsFunc(r.machines, v.selects)
		}
		damaged := v.unreadable != nil && !errors.Is(v.unreadable, errNoTeamKey)
		if targets[v] || !overtaken && !damaged {
			list = append(list, v)
		}
		if v.state != Good {
			continue
		}
		scopes[r.ringKey(v)] = true
		if v.body != nil && r.rights.reaches(v.origin(), "") {
			later = append(later, v.Selection().parts()...)
		}
	}
	return list
}

// ringKey is the same for versions that have the same selection, and whose authors reach the same machines.
func (r *Release) ringKey(v *Version) string {
	if r.rights.reaches(v.origin(), "") {
		return string(v.Scope)
	}
	return string(v.Scope) + v.origin()
}

// Selection returns the machines that a version is for. Its body must be open.
func (v *Version) Selection() Selection { return v.body.Machines }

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
func (r *Release) lacking(v *Version, machines []*machine) []*machine {
	all := r.candidates()
	return keep(machines, func(m *machine) bool {
		target := all.assign(m).target
		return m.lacks(v) && (target == nil || target.body == nil || target.Mark().Number <= v.Mark().Number)
	})
}
