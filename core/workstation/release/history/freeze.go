package history

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
)

// newMachineWindow is how long after its admission a machine counts as new.
const newMachineWindow = 24 * time.Hour

// IsInitialSetup reports whether installing the release is part of the machine's initial setup. A new machine needs its
// software immediately, so that installation ignores the fleet.window label. It also ignores fleet.freeze, unless the
// machine replaces a frozen one (see IsFrozen).
//
// A machine that already has a version of the release is never being set up. One that has not joined yet always is, and
// so is one whose order was signed during its setup. For the others, two of these must hold: it has no other release,
// it was admitted less than a day ago, and the release is older than the machine.
func (r *Release) IsInitialSetup(m *Machine) bool {
	if r.InstalledOrFormerVersion(m).Version != "" {
		return false
	}

	beganSetUp := func(o wire.OrderRecord) bool {
		return IsOrderOf(o, r.Name) && o.ReleaseBasis != nil && o.ReleaseBasis.IsFirstSetUp
	}
	if m.Report.Admission != nil || slices.ContainsFunc(m.Report.Orders, beganSetUp) {
		return true
	}

	admitted := m.Report.AdmittedAt.Time
	isNew := admitted.IsZero() || r.Rights.Now.Sub(admitted) < newMachineWindow
	cameLater := r.Exists() && admitted.UnixMilli() > r.FirstVersionNumber()
	if len(m.Report.HasReleases) == 0 { // a spare may be unused for months, and a new machine may be older than the release
		return isNew || cameLater
	}

	return isNew && cameLater // a new machine that has installed only some of its releases so far
}

// IsFrozen reports whether the fleet.freeze label keeps the machine from changing its version of this release. The
// label does not apply during initial setup, unless the machine replaces one that was frozen.
func (r *Release) IsFrozen(m *Machine) bool {
	if !releasestate.IsFrozen(m.Labels, r.Name) {
		return false
	}
	return m.replacesFrozenMachine() || !r.IsInitialSetup(m)
}

func (m *Machine) replacesFrozenMachine() bool {
	for key := range m.Labels {
		if strings.HasPrefix(key, releasestate.FrozenAtPrefix) {
			return true
		}
	}
	return false
}

// InheritedFrozenVersion returns the name of the version that a new machine must install because it replaces a machine that
// was frozen at that version. It returns "" if the machine replaces no frozen machine, is not frozen itself, or already
// has a version.
func (r *Release) InheritedFrozenVersion(m *Machine) string {
	if !r.IsFrozen(m) || m.InstalledVersion(r.Name).Version != "" {
		return ""
	}
	return m.Labels[releasestate.FrozenAtPrefix+r.Name]
}

// FrozenVersion returns the good version at which a machine is frozen: the installed one, or the one that it inherits from
// the machine that it replaces. It returns nil if the machine is not frozen, or there is no such version.
func (r *Release) FrozenVersion(m *Machine) *Revision {
	if !r.IsFrozen(m) {
		return nil
	}
	if name := r.InheritedFrozenVersion(m); name != "" {
		return Find(r.AssignableVersions(), func(v *Revision) bool {
			return releasestate.VersionLabelValue(v.Version) == name && IsGood(v) && v.Selects(m)
		})
	}
	return r.InstalledGoodRevision(m)
}

// InstalledGoodRevision returns the revision for InstalledOrFormerVersion. It returns nil if that version is not good, or is
// below the release's OldestAssignableNumber.
func (r *Release) InstalledGoodRevision(m *Machine) *Revision {
	number := r.InstalledOrFormerVersion(m).Number
	installed := slices.DeleteFunc(slices.Clone(r.Revisions), func(v *Revision) bool { return v.Mark().Number != number || !IsGood(v) })
	if len(installed) == 0 || number < r.OldestAssignableNumber() {
		return nil
	}
	return cmp.Or(AssignableVersions(installed).Assign(m).Target, installed[0])
}

// RevisionsHotfixReplaces returns VersionDoc.HotfixReplacesRevisions for a new revision that goes to these machines: the
// versions at which any of them are frozen. A frozen machine skipped the versions in between, so nothing else records what
// to roll it back to.
func (r *Release) RevisionsHotfixReplaces(machines []*Machine) (numbers []int64) {
	for _, m := range machines {
		installed := r.FrozenVersion(m)
		if installed == nil {
			continue
		}
		numbers = append(numbers, installed.Number)
		for _, earlier := range r.replacedByHotfix(installed) {
			if isHotfix := len(earlier.HotfixReplacesRevisions) > 0; !isHotfix { // a series of hotfixes keeps the version before the first one
				numbers = append(numbers, earlier.Number)
			}
		}
	}

	slices.Sort(numbers)
	return slices.Compact(numbers)
}

// replacedByHotfix returns the revisions listed in a hotfix's HotfixReplacesRevisions, skipping any that the depot no longer has.
func (r *Release) replacedByHotfix(hotfix *Revision) (list []*Revision) {
	for _, number := range hotfix.HotfixReplacesRevisions {
		if v := r.Revision(number); v != nil {
			list = append(list, v)
		}
	}
	return list
}
