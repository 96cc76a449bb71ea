package history

import (
	"cmp"
	"errors"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/fault/tooold"
)

// A machine should have the latest good version that selects it. This file has that rule.

// Versions returns the versions and promotions since the last removal, the highest Mark first. Of those with the same
// Mark, the good ones come first, so that a failed promotion takes nothing from the pilots.
func (r *Release) Versions() (list []*Revision) {
	for _, v := range r.Revisions {
		if v.Removes() {
			break
		}
		if !v.NewEntries {
			list = append(list, v)
		}
	}
	rank := map[string]int{Good: 1}
	slices.SortStableFunc(list, func(x, y *Revision) int {
		return cmp.Or(cmp.Compare(y.Mark().Number, x.Mark().Number), cmp.Compare(rank[y.State], rank[x.State]))
	})
	return list
}

// endsEarlier reports whether a revision takes all earlier versions out of use, also for machines that it does not select.
func (r *Release) endsEarlier(v *Revision) bool {
	wasGood := IsGood(v) || (v.State == Undecided && v.Proved)
	switch {
	case !wasGood:
		return false
	case v.Removes(), v.Only:
		return true
	case v.Rings: // the other rings keep their versions
		return false
	case !r.reachesAll(v): // a key with --on must not affect other machines
		return false
	}
	// Without rings, a release has one version at a time. A job must not end the rings by returning to that format.
	followsRings := slices.ContainsFunc(r.Revisions, func(other *Revision) bool { return other.Rings && other.Number < v.Number })
	return !followsRings
}

// reachesAll reports whether the first author of a version is free of --on.
func (r *Release) reachesAll(v *Revision) bool { return r.Rights.Reaches(v.Origin(), "") }

// Floor returns the number before which all versions have ended, or 0.
func (r *Release) Floor() int64 {
	if v := Find(r.Revisions, r.endsEarlier); v != nil {
		return v.Number
	}
	return 0
}

// Candidates is the part of a history that has not ended.
type Candidates []*Revision

// Candidates returns the part of Versions that has not ended.
func (r *Release) Candidates() Candidates {
	floor := r.Floor()
	return slices.DeleteFunc(r.Versions(), func(v *Revision) bool { return v.Mark().Number < floor })
}

// Assignment has the versions that concern one machine. Each can be nil.
type Assignment struct {
	Latest *Revision // the latest one that selects the machine, in any state
	Target *Revision // the latest one that is good or undecided
}

// HidesEarlier reports whether the machines that a version selects must not get an earlier version.
func (v *Revision) HidesEarlier() bool { return v.State == Good || v.State == Undecided }

// Assign chooses a machine's version. It skips unproven, failed and cancelled versions, and stops at the first good or
// undecided version that selects the machine.
func (c Candidates) Assign(m *Machine) (a Assignment) {
	for _, v := range c {
		if !v.Selects(m) {
			continue
		}
		a.Latest = cmp.Or(a.Latest, v)
		if v.HidesEarlier() {
			a.Target = v
			break
		}
	}
	return a
}

// InForce returns the good and undecided versions that a present or future machine should have.
func (r *Release) InForce() (list []*Revision) {
	all := r.Candidates()
	targets := map[*Revision]bool{}
	for _, m := range r.Machines {
		targets[all.Assign(m).Target] = true
	}
	later := coverage{rings: map[string]bool{}}
	for _, v := range all {
		if !v.HidesEarlier() {
			continue
		}
		if targets[v] || r.servesFutureMachines(v, later) {
			list = append(list, v)
		}
		if !IsGood(v) {
			continue
		}
		later.rings[r.ringKey(v)] = true
		if v.Content != nil && r.reachesAll(v) {
			later.selections = append(later.selections, v.Selection().Parts()...)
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
	damaged := v.Unreadable != nil && !errors.Is(v.Unreadable, ErrNoTeamKey)
	replacedInRing := v.Rings && later.rings[r.ringKey(v)]
	switch {
	case damaged:
		return false
	case v.Content == nil: // a job cannot read selections, and can only compare their digests
		return !replacedInRing
	case !r.reachesAll(v) && replacedInRing: // the same key with --on has published again
		return false
	case v.Selection().IsCoveredBy(later.selections):
		return false
	case v.Selection().NamesOnly(): // only the replacement of a deleted machine can still match
		return !slices.ContainsFunc(r.Machines, v.Selects)
	}
	return true
}

// ringKey is the same for versions that have the same selection, and whose authors reach the same machines.
func (r *Release) ringKey(v *Revision) string {
	if r.reachesAll(v) {
		return string(v.Scope)
	}
	return string(v.Scope) + v.Origin()
}

// Selection returns the machines that a version is for. Its body must be open.
func (v *Revision) Selection() Selection { return v.Content.Machines }

// RequireRings returns an error unless the team and the plane are ready for a command.
func (r *Release) RequireRings(what string) error {
	switch {
	case !r.HasRings:
		return fault.New(fault.Refused, "team_not_upgraded", "%s requires an upgraded team", what).WithSteps(remedy.Fix("", "team", "upgrade"))
	case !r.PlaneHasRings:
		return tooold.Plane("for " + what)
	}
	return nil
}

// Lacking returns the machines that lack a version, except for those that should have a later one.
func (r *Release) Lacking(v *Revision, machines []*Machine) []*Machine {
	all := r.Candidates()
	return Filter(machines, func(m *Machine) bool {
		target := all.Assign(m).Target
		knowsTarget := target != nil && target.Content != nil // a job cannot read which machines a version selects
		if knowsTarget && target.Mark().Number > v.Mark().Number {
			return false
		}
		return m.LacksVersion(v)
	})
}

// RingSelections returns the selections of the versions that machines should have, or of the latest one if none is good.
func (r *Release) RingSelections() []Selection {
	versions := r.InForce()
	if len(versions) == 0 && r.Exists() {
		versions = []*Revision{r.Latest()}
	}
	var parts []Selection
	for _, v := range versions {
		if v.Content != nil {
			parts = append(parts, v.Selection().Parts()...)
		}
	}
	if len(parts) == 0 {
		return nil
	}
	return AnyOf(parts).Parts()
}
