package history

import (
	"cmp"
	"errors"
	"slices"
)

// This file implements the main rule of releases: each machine should run the latest good version that selects it.

// VersionsAndPromotions returns the versions and promotions since the release was last removed, the latest Mark first. A
// version and its promotions share a Mark. Among those, the good ones come first, so that pilots keep their version if its
// promotion fails.
func (r *Release) VersionsAndPromotions() (list []*Revision) {
	for _, v := range r.Revisions {
		if v.IsRemoval() {
			break
		}
		if !v.OnlyNewEntries {
			list = append(list, v)
		}
	}

	rank := map[string]int{Good: 1}
	slices.SortStableFunc(list, func(x, y *Revision) int {
		return cmp.Or(cmp.Compare(y.Mark().Number, x.Mark().Number), cmp.Compare(rank[y.State], rank[x.State]))
	})
	return list
}

// retiresEarlierVersions reports whether a revision retires all earlier versions, even for machines that it does not
// select. The revision must be good, or undecided after its canaries succeeded. It must also be one of these:
//   - the removal of the release
//   - a version published with --only
//   - a version without rings, unless its author is limited by --on or an earlier revision uses rings
func (r *Release) retiresEarlierVersions(v *Revision) bool {
	passedCanaries := v.State == Undecided && v.CanariesSucceeded
	wasGood := IsGood(v) || passedCanaries
	switch {
	case !wasGood:
		return false
	case v.IsRemoval(), v.KeepsOnlySelected:
		return true
	case v.UsesRings: // the other rings keep their versions
		return false
	case !r.authorReachesAllMachines(v): // a key with --on must not affect other machines
		return false
	}

	// Without rings, a release has only one version at a time. But if earlier revisions use rings, a job must not be
	// able to retire them all by publishing in the old format.
	followsRings := slices.ContainsFunc(r.Revisions, func(other *Revision) bool { return other.UsesRings && other.Number < v.Number })
	return !followsRings
}

// authorReachesAllMachines reports whether the version's original author has access to all machines, instead of being limited by
// --on.
func (r *Release) authorReachesAllMachines(v *Revision) bool {
	return r.Rights.HadAccessToMachine(v.OriginalAuthorKey(), "")
}

// OldestAssignableNumber returns the number of the latest revision that retired all earlier versions, such as a good version with
// --only. No machine should get a version below it. It is 0 if there is no such revision.
func (r *Release) OldestAssignableNumber() int64 {
	if v := Find(r.Revisions, r.retiresEarlierVersions); v != nil {
		return v.Number
	}
	return 0
}

// AssignableVersions lists the versions that machines can still be assigned, the latest first.
type AssignableVersions []*Revision

// AssignableVersions returns VersionsAndPromotions without those below the OldestAssignableNumber.
func (r *Release) AssignableVersions() AssignableVersions {
	floor := r.OldestAssignableNumber()
	return slices.DeleteFunc(r.VersionsAndPromotions(), func(v *Revision) bool { return v.Mark().Number < floor })
}

// Assignment holds the versions that apply to one machine. Either can be nil.
type Assignment struct {
	LatestSelecting *Revision // the latest one that selects the machine, in any state
	Target          *Revision // the latest one that is good or undecided
}

// IsGoodOrUndecided reports whether r keeps its machines from getting an earlier version. An undecided version does too,
// because it may be good, and skipping it would downgrade them.
func (r *Revision) IsGoodOrUndecided() bool { return r.State == Good || r.State == Undecided }

// Assign chooses a machine's version. It skips unproven, failed and cancelled versions, and stops at the first good or
// undecided version that selects the machine.
func (versions AssignableVersions) Assign(m *Machine) (a Assignment) {
	for _, v := range versions {
		if !v.Selects(m) {
			continue
		}
		a.LatestSelecting = cmp.Or(a.LatestSelecting, v)
		if v.IsGoodOrUndecided() {
			a.Target = v
			break
		}
	}
	return a
}

// VersionsInForce returns the good and undecided versions that are the target of some machine, or would be for a machine that
// joins later.
func (r *Release) VersionsInForce() (list []*Revision) {
	all := r.AssignableVersions()
	targets := map[*Revision]bool{}
	for _, m := range r.TeamMachines {
		targets[all.Assign(m).Target] = true
	}

	later := coverage{ringKeys: map[string]bool{}}
	for _, v := range all {
		if !v.IsGoodOrUndecided() {
			continue
		}
		if targets[v] || r.servesFutureMachines(v, later) {
			list = append(list, v)
		}
		if !IsGood(v) {
			continue
		}

		later.ringKeys[r.ringKey(v)] = true
		if v.OpenedBody != nil && r.authorReachesAllMachines(v) {
			later.selections = append(later.selections, v.Selection().Alternatives()...)
		}
	}

	return list
}

// coverage describes the machines that some good versions select.
type coverage struct {
	ringKeys   map[string]bool // by ringKey
	selections []Selection     // only of readable versions whose authors reach all machines
}

// servesFutureMachines reports whether a machine that joins later could get v. That is possible unless the newer good
// versions, described by "later", select every machine that v could select.
func (r *Release) servesFutureMachines(v *Revision, later coverage) bool {
	damaged := v.UnreadableErr != nil && !errors.Is(v.UnreadableErr, ErrNoTeamKey)
	replacedInRing := v.UsesRings && later.ringKeys[r.ringKey(v)]
	switch {
	case damaged:
		return false
	case v.OpenedBody == nil: // a job cannot read selections, and can only compare their digests
		return !replacedInRing
	case !r.authorReachesAllMachines(v) && replacedInRing: // the same key with --on has published again
		return false
	case v.Selection().IsCoveredBy(later.selections):
		return false
	case v.Selection().HasOnlyExactNames(): // only the replacement of a deleted machine can still match
		return !slices.ContainsFunc(r.TeamMachines, v.Selects)
	}

	return true
}

// ringKey returns a string that is equal for two versions of the same ring, which normally means the same selection. A
// key with --on reaches only some of the machines that it selects, so its versions form a ring of their own.
func (r *Release) ringKey(v *Revision) string {
	if r.authorReachesAllMachines(v) {
		return string(v.ScopeDigest)
	}
	return string(v.ScopeDigest) + v.OriginalAuthorKey()
}

// Selection returns the selection that a version was published for. r.OpenedBody must not be nil.
func (r *Revision) Selection() Selection { return r.OpenedBody.Machines }

// MachinesLacking returns the machines that lack a version, except for those that should have a later one.
func (r *Release) MachinesLacking(v *Revision, machines []*Machine) []*Machine {
	all := r.AssignableVersions()
	return Filter(machines, func(m *Machine) bool {
		target := all.Assign(m).Target
		knowsTarget := target != nil && target.OpenedBody != nil // a job cannot read which machines a version selects
		if knowsTarget && target.Mark().Number > v.Mark().Number {
			return false
		}
		return m.LacksVersionAndOrder(v) && r.ApplicableFormerVersion(m).Number <= v.Mark().Number
	})
}

// RingSelections returns the distinct selections of the versions in force, or that of the latest version if none is in
// force.
func (r *Release) RingSelections() []Selection {
	versions := r.VersionsInForce()
	if len(versions) == 0 && r.Exists() {
		versions = []*Revision{r.LatestVersionChange()}
	}

	var parts []Selection
	for _, v := range versions {
		if v.OpenedBody != nil {
			parts = append(parts, v.Selection().Alternatives()...)
		}
	}

	if len(parts) == 0 {
		return nil
	}

	return AnyOf(parts).Alternatives()
}
