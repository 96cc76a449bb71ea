package history

import (
	"cmp"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
)

// A device that gets a new ID forgets the versions that came with a per-machine file (R51), but still runs their software.
// It counts as missing the release, so that it gets its new file. It does not count as empty: its freeze and its window
// apply, and catching up does not downgrade it.

// VersionFromFormerID returns the version of a release that the machine reports from its former ID. Its number is 0 if
// there is none.
func (m *Machine) VersionFromFormerID(release string) wire.ReleaseMark {
	for _, former := range m.Report.FormerReleases {
		if former.Name == release && m.InstalledVersion(release).Number == 0 {
			return former.ReleaseMark
		}
	}
	return wire.ReleaseMark{}
}

// ApplicableFormerVersion is like Machine.VersionFromFormerID, but returns no version for a device that has a new job: it
// replaces a frozen machine, it was reused, or its version is known not to select it any more, as after a move to another
// customer's ring.
func (r *Release) ApplicableFormerVersion(m *Machine) wire.ReleaseMark {
	former := m.VersionFromFormerID(r.Name)
	if former.Number == 0 || m.replacesFrozenMachine() || r.isDeviceReused(m, former) {
		return wire.ReleaseMark{}
	}

	stillSelects := func(v *Revision) bool { return v.Mark().Number == former.Number && v.Selects(m) }
	known := r.Revision(former.Number)
	isComplete := known != nil && !r.HasAcceptedLossAfter(known) // a restore may have lost the promotion that selected the device
	if isComplete && Find(r.Revisions, stillSelects) == nil {
		return wire.ReleaseMark{}
	}
	return former
}

// isDeviceReused reports whether a device comes from another team, or has returned under another name.
func (r *Release) isDeviceReused(m *Machine, former wire.ReleaseMark) bool {
	if m.Report.FormerMachineID == "" { // the agent or the plane is too old to report it
		return false
	}

	successor, isOurs := r.successorName(m.Report.FormerMachineID)
	if !isOurs {
		return true
	}

	// A version that is newer than all known ones was lost in a restore, and catching up would downgrade it.
	isLost := Find(r.Revisions, func(v *Revision) bool { return v.Mark().Number >= former.Number }) == nil
	return m.Name != "" && m.Name != successor && !isLost
}

// successorName is like Release.SuccessorNameByID, for any machine of the team.
func (r *Release) successorName(id string) (name string, found bool) {
	for _, m := range r.TeamMachines {
		if m.ID == id {
			return cmp.Or(m.Labels[naming.ReplacedByLabel], m.Name), true
		}
	}
	name, found = r.SuccessorNameByID[id]
	return name, found
}

// InstalledOrFormerVersion returns the version whose software the machine runs: the installed one, or else its
// ApplicableFormerVersion.
func (r *Release) InstalledOrFormerVersion(m *Machine) wire.ReleaseMark {
	return cmp.Or(m.InstalledVersion(r.Name).ReleaseMark, r.ApplicableFormerVersion(m))
}
