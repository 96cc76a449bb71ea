package history

import (
	"cmp"
	"slices"

	"fleet.example/fleet/core/protocol/standing"
)

// A frozen machine changes its version only by a command that names it. No document records a freeze: versions still select
// the machine, so it stays in the release, and catches up when its label goes. Two places apply the rule. Each batch passes
// DropFrozen, and stateOf takes the machine's present version as its target, so that a sync only repairs that version.

// IsFrozen reports whether a label keeps the machine at its version.
func (m *Machine) IsFrozen(release string) bool {
	return standing.Freezes(m.Labels, release) && m.Installed(release).Version != ""
}

// FrozenAt returns the good version that a frozen machine has, or nil.
func (r *Release) FrozenAt(m *Machine) *Revision {
	if !m.IsFrozen(r.Name) {
		return nil
	}
	return r.GoodVersionOn(m)
}

// GoodVersionOn returns the version that a machine has, or nil if that version is not good or has ended.
func (r *Release) GoodVersionOn(m *Machine) *Revision {
	number := m.Installed(r.Name).Number
	installed := slices.DeleteFunc(slices.Clone(r.Revisions), func(v *Revision) bool { return v.Mark().Number != number || !IsGood(v) })
	if len(installed) == 0 || number < r.Floor() {
		return nil
	}
	return cmp.Or(Candidates(installed).Assign(m).Target, installed[0])
}

// ReplacedOn returns VersionDoc.Replaces for a revision that these machines get. Nothing else remembers where a frozen
// machine was, because it has skipped the versions in between.
func (r *Release) ReplacedOn(machines []*Machine) (numbers []int64) {
	for _, m := range machines {
		installed := r.FrozenAt(m)
		if installed == nil {
			continue
		}
		numbers = append(numbers, installed.Number)
		for _, earlier := range r.replacedBy(installed) {
			if isHotfix := len(earlier.Replaces) > 0; !isHotfix { // a series of hotfixes keeps the version before the first one
				numbers = append(numbers, earlier.Number)
			}
		}
	}
	slices.Sort(numbers)
	return slices.Compact(numbers)
}

// replacedBy returns the revisions in a hotfix's Replaces that the depot has.
func (r *Release) replacedBy(hotfix *Revision) (list []*Revision) {
	for _, number := range hotfix.Replaces {
		if v := r.Revision(number); v != nil {
			list = append(list, v)
		}
	}
	return list
}
