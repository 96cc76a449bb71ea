package history

import (
	"cmp"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
)

// EntrySourceRevisions returns where to look for a machine's per-machine file when it installs v. The result has one revision for
// each set (the files that were published together with one --each), the newest set first. The caller takes the first
// file that it finds, so that a machine never goes back to an older secret. m is nil for a machine that does not exist
// yet.
func (r *Release) EntrySourceRevisions(v *Revision, m *Machine) []*Revision {
	sources := []*Revision{v}
	var has wire.MachineRelease
	if m != nil {
		has = m.InstalledVersion(r.Name)
	}

	inherits := m != nil && (r.InheritedFrozenVersion(m) != "" || r.ApplicableFormerVersion(m).Number != 0)
	for _, other := range r.Revisions {
		if other.IsRemoval() {
			break
		}
		// A frozen machine's replacement, or a device with a new ID, installs an old version but needs the current secret.
		hasNewerSet := other.EntriesRevision > v.EntriesRevision && IsGood(other)
		isCurrent := inherits && hasNewerSet && other.Selects(m)
		if isCurrent || other.suppliesEntries(v, has) {
			sources = append(sources, other)
		}
	}

	// Several versions can share a set, and only the first of them is kept below. Prefer a good one, because the caller
	// treats older sets as obsolete only if a good version has replaced them.
	good := slices.DeleteFunc(slices.Clone(sources), func(v *Revision) bool { return !IsGood(v) })
	sources = append(good, sources...)
	slices.SortStableFunc(sources, func(x, y *Revision) int { return cmp.Compare(y.EntriesRevision, x.EntriesRevision) })
	return slices.CompactFunc(sources, func(x, y *Revision) bool { return x.EntrySetID == y.EntrySetID })
}

// suppliesEntries reports whether a machine may take its per-machine file from r's set while installing a different
// version. "has" is what the machine has installed now.
func (r *Revision) suppliesEntries(installing *Revision, has wire.MachineRelease) bool {
	hasOwnEach := installing.EntriesRevision == installing.Number
	switch {
	case r.EntriesRevision == 0, r.EntriesRevision == installing.EntriesRevision: // r has no per-machine files, or the same ones
		return false
	case hasOwnEach && r.EntriesRevision < installing.EntriesRevision: // a new --each replaces all earlier secrets
		return false
	case r.OnlyNewEntries: // a member has replaced some secrets for all versions
		return true
	case r.EntriesRevision == has.EachEntryNumber, r.Number == has.Number: // the machine keeps its present secret, even in a rollback
		return true
	}

	// Otherwise r's secrets are used only once r is good, and only for installing a later version.
	return IsGood(r) && r.Mark().Number < installing.Mark().Number
}

// OverridesEntries reports whether "source" holds newer per-machine files from a member, which machines get instead of
// v's own when they install v.
func (r *Release) OverridesEntries(source, v *Revision) bool {
	switch {
	case v.EntriesRevision == 0, source.EntriesRevision <= v.EntriesRevision:
		return false
	case source.OnlyNewEntries:
		return true
	}
	// A rollback reuses the per-machine files of the version that it returns to. A version that was published before
	// the rollback can therefore have newer files, and machines keep those.
	ownsSet := source.EntriesRevision == source.Number
	return ownsSet && r.Rights.HadFullAccess(source.EntriesSignedBy) && source.suppliesEntries(v, wire.MachineRelease{})
}

// OriginalEntrySet returns the number of the set that a set was copied from (see FullMemberFields.CopiedFromSet), or "set"
// itself if it is not a copy.
func (r *Release) OriginalEntrySet(set int64) int64 {
	if v := r.Revision(set); v != nil && v.CopiedFromSet != 0 {
		return v.CopiedFromSet
	}
	return set
}

// ObsoletesEntrySet reports whether machine m must stop using the earlier set with the number "set", because v was published with
// a new --each. m can be nil.
//
// If v selects the whole ring that the earlier set was published for, that set is obsolete for every machine. Otherwise
// it is obsolete only for a machine that v selects and that has already installed a newer file. A set that belongs to
// no ring, because it came from --again --each or its revision was pruned, is obsolete for every machine that v
// selects.
func (r *Release) ObsoletesEntrySet(v *Revision, set int64, m *Machine) bool {
	set = r.OriginalEntrySet(set)
	if set >= v.EntriesRevision {
		return false
	}
	earlier := r.Revision(set)
	hasRing := earlier != nil && !earlier.OnlyNewEntries
	if hasRing && r.coversRingOf(v, earlier) {
		return true
	}
	selects := m != nil && v.OpenedBody != nil && v.Selects(m)
	if !selects {
		return false
	}
	return !hasRing || r.OriginalEntrySet(m.InstalledVersion(r.Name).EachEntryNumber) >= v.EntriesRevision
}

func (r *Release) coversRingOf(v, earlier *Revision) bool {
	if r.ringKey(v) == r.ringKey(earlier) {
		return true
	}
	if v.OpenedBody == nil || earlier.OpenedBody == nil {
		return false
	}
	return r.authorReachesAllMachines(v) && earlier.Selection().IsCoveredBy(v.Selection().Alternatives())
}

// OldestAllowedNamedSet returns the number of the oldest set from which the machine may still get a file that is named after
// it, as opposed to one of its labels. Once a machine has installed a per-machine file from a good version, its older
// files are obsolete and may be leaked secrets. It must not get them again, even if it leaves that version's ring.
func (r *Release) OldestAllowedNamedSet(m *Machine) (number int64) {
	held := r.Revision(m.InstalledVersion(r.Name).EachEntryNumber)
	isFromGoodVersion := held != nil && !held.OnlyNewEntries && IsGood(held)
	if isFromGoodVersion && r.CheckEntrySigners(held) == nil {
		number = held.Number
	}
	for _, v := range r.Revisions {
		number = max(number, v.OwnEntryFromSet[m.ID])
	}
	return number
}

// TrustsEntriesFrom reports whether to trust the per-machine files and copies that a key added to a set. The key must be a
// full member, or the job that created the set and may still add files.
func (r *Release) TrustsEntriesFrom(set EntrySetID, signer string) bool {
	if r.TrustOf(signer) == TrustFull {
		return true
	}
	return signer == set.EntriesSignedBy && r.Rights.MayAddEntries(signer, r.Name)
}
