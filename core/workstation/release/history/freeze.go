package history

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
)

// newFor is how long after its admission a machine counts as new.
const newFor = 24 * time.Hour

// IsSettingUp reports whether the release is a part of the machine's first set-up, which waits for no freeze and no window.
func (r *Release) IsSettingUp(m *Machine) bool {
	if m.Installed(r.Name).Version != "" {
		return false
	}
	beganSetUp := func(o wire.OrderRecord) bool { return IsOrderOf(o, r.Name) && o.Basis != nil && o.Basis.SetUp }
	if m.Report.Admission != nil || slices.ContainsFunc(m.Report.Orders, beganSetUp) {
		return true
	}
	admitted := m.Report.AdmittedAt.Time
	isNew := admitted.IsZero() || r.Rights.Now.Sub(admitted) < newFor
	cameLater := r.Exists() && admitted.UnixMilli() > r.First()
	if len(m.Report.Has) == 0 { // a spare can lie on a shelf, and a new machine can precede the first release
		return isNew || cameLater
	}
	return isNew && cameLater // the set-up has installed only some releases so far
}

// IsFrozen reports whether a label keeps the machine at its version, or without one. The replacement of a frozen machine is
// frozen from the start.
func (r *Release) IsFrozen(m *Machine) bool {
	return releasestate.Freezes(m.Labels, r.Name) && (m.replacesFrozen() || !r.IsSettingUp(m))
}

func (m *Machine) replacesFrozen() bool {
	for key := range m.Labels {
		if strings.HasPrefix(key, releasestate.FrozenAtPrefix) {
			return true
		}
	}
	return false
}

// InheritedVersion returns the name of the version that a frozen replacement still lacks, or "".
func (r *Release) InheritedVersion(m *Machine) string {
	if !r.IsFrozen(m) || m.Installed(r.Name).Version != "" {
		return ""
	}
	return m.Labels[releasestate.FrozenAtPrefix+r.Name]
}

// FrozenAt returns the good version that a frozen machine has or inherits, or nil.
func (r *Release) FrozenAt(m *Machine) *Revision {
	if !r.IsFrozen(m) {
		return nil
	}
	if name := r.InheritedVersion(m); name != "" {
		return Find(r.Candidates(), func(v *Revision) bool {
			return releasestate.VersionLabel(v.Version) == name && IsGood(v) && v.Selects(m)
		})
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
