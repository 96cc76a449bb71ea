package history

import (
	"cmp"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
)

// SetsFor returns the revisions whose sets to search for a machine's per-machine file when it installs v, the newest
// set first. The first set with a file for the machine wins, so a machine never goes back to an older secret. m is nil
// for a machine that does not exist yet.
func (r *Release) SetsFor(v *Revision, m *Machine) []*Revision {
	sources := []*Revision{v}
	if !r.HasRings {
		return sources
	}
	var has wire.MachineRelease
	if m != nil {
		has = m.Installed(r.Name)
	}
	inherits := m != nil && r.InheritedVersion(m) != ""
	for _, other := range r.Revisions {
		if other.Removes() {
			break
		}
		// A machine that replaces a frozen one installs an old version, but must still get the current secret.
		isCurrent := inherits && other.Entries > v.Entries && IsGood(other) && other.Selects(m)
		if isCurrent || other.suppliesEntries(v, has) {
			sources = append(sources, other)
		}
	}
	// Several versions can share a set. Put the good ones first so that they survive the deduplication, because only a
	// good version retires earlier sets.
	good := slices.DeleteFunc(slices.Clone(sources), func(v *Revision) bool { return !IsGood(v) })
	sources = append(good, sources...)
	slices.SortStableFunc(sources, func(x, y *Revision) int { return cmp.Compare(y.Entries, x.Entries) })
	return slices.CompactFunc(sources, func(x, y *Revision) bool { return x.SetID == y.SetID })
}

// suppliesEntries reports whether a machine may take its per-machine file from v's set while installing a different
// version. "has" is what the machine has installed now.
func (v *Revision) suppliesEntries(installing *Revision, has wire.MachineRelease) bool {
	hasOwnEach := installing.Entries == installing.Number
	switch {
	case v.Entries == 0, v.Entries == installing.Entries: // v has no further set
		return false
	case hasOwnEach && v.Entries < installing.Entries: // a new --each replaces all earlier secrets
		return false
	case v.NewEntries: // a member has replaced some secrets for all versions
		return true
	case v.Entries == has.Entry, v.Number == has.Number: // the machine keeps its present secret, even in a rollback
		return true
	}
	// Otherwise v's secrets are used only once v is good, and only for installing a later version.
	return IsGood(v) && v.Mark().Number < installing.Mark().Number
}

// OverridesEntries reports whether "source" holds newer per-machine files from a member, which machines get instead of
// v's own when they install v.
func (r *Release) OverridesEntries(source, v *Revision) bool {
	switch {
	case v.Entries == 0, source.Entries <= v.Entries:
		return false
	case source.NewEntries:
		return true
	}
	// If v is a rollback, it reuses an old set, so an earlier version can have newer files. Machines then keep the
	// newer ones.
	ownsSet := source.Entries == source.Number
	return ownsSet && r.Rights.WasFull(source.EntriesBy) && source.suppliesEntries(v, wire.MachineRelease{})
}

// OriginOf returns the number of the set that a set was copied from (see MemberFields.CopiedFrom), or "set" itself if
// it is not a copy.
func (r *Release) OriginOf(set int64) int64 {
	if v := r.Revision(set); v != nil && v.CopiedFrom != 0 {
		return v.CopiedFrom
	}
	return set
}

// Retires reports whether v's --each makes an earlier set obsolete for a machine, which can be nil. It always does if v
// selects the whole ring that the earlier set was published for. Otherwise, a machine that v selects may use the
// earlier set until it has installed a newer file.
func (r *Release) Retires(v *Revision, set int64, m *Machine) bool {
	set = r.OriginOf(set)
	if set >= v.Entries {
		return false
	}
	earlier := r.Revision(set)
	hasRing := earlier != nil && !earlier.NewEntries
	if hasRing && r.coversRingOf(v, earlier) {
		return true
	}
	selects := m != nil && v.Content != nil && v.Selects(m)
	return selects && (!hasRing || r.OriginOf(m.Installed(r.Name).Entry) >= v.Entries)
}

func (r *Release) coversRingOf(v, earlier *Revision) bool {
	if r.ringKey(v) == r.ringKey(earlier) {
		return true
	}
	return v.Content != nil && earlier.Content != nil && r.reachesAll(v) && earlier.Selection().IsCoveredBy(v.Selection().Parts())
}

// OwnEntriesFrom returns the number of the oldest set in which a file named after the machine still counts. Once a
// machine has installed a file from a good version, it never goes back to an older file of its own, even if it leaves
// that version's ring.
func (r *Release) OwnEntriesFrom(m *Machine) (number int64) {
	if held := r.Revision(m.Installed(r.Name).Entry); held != nil && !held.NewEntries && IsGood(held) && r.CheckEntries(held) == nil {
		number = held.Number
	}
	for _, v := range r.Revisions {
		number = max(number, v.OwnFrom[m.ID])
	}
	return number
}

// AcceptsEntries reports whether to trust the per-machine files and copies that a key added to a set. The key must be a
// full member, or the job that created the set and may still add files.
func (r *Release) AcceptsEntries(set SetID, signer string) bool {
	return r.TrustOf(signer) == Full || (signer == set.EntriesBy && r.Rights.MayAddEntries(signer, r.Name))
}
