package history

import (
	"cmp"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
)

// SetsFor returns the revisions whose sets can supply a machine's entry for a version, the latest set first. The first set
// with an entry for the machine wins, so a machine never returns to an earlier secret. m is nil for a future machine.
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
		// The replacement of a frozen machine gets an earlier version, but no earlier secret.
		isCurrent := inherits && other.Entries > v.Entries && IsGood(other) && other.Selects(m)
		if isCurrent || other.suppliesEntries(v, has) {
			sources = append(sources, other)
		}
	}
	// Of the versions that share a set, a good one stays, because only a good version retires earlier sets.
	good := slices.DeleteFunc(slices.Clone(sources), func(v *Revision) bool { return !IsGood(v) })
	sources = append(good, sources...)
	slices.SortStableFunc(sources, func(x, y *Revision) int { return cmp.Compare(y.Entries, x.Entries) })
	return slices.CompactFunc(sources, func(x, y *Revision) bool { return x.SetID == y.SetID })
}

// suppliesEntries reports whether a machine can get its entry from v's set when it installs another version.
func (v *Revision) suppliesEntries(installing *Revision, has wire.MachineRelease) bool {
	hasOwnEach := installing.Entries == installing.Number
	switch {
	case v.Entries == 0, v.Entries == installing.Entries: // v has no further set
		return false
	case hasOwnEach && v.Entries < installing.Entries: // a new --each replaces all earlier secrets
		return false
	case v.NewEntries: // a member has replaced some secrets for all versions
		return true
	case v.Entries == has.Entry, v.Number == has.Number: // the machine keeps its present secret, also in a rollback
		return true
	}
	// The secrets of a version reach other rings only after it is good, and only with a later version.
	return IsGood(v) && v.Mark().Number < installing.Mark().Number
}

// OverridesEntries reports whether a member has given machines later entries, which they get with v in place of v's own.
func (r *Release) OverridesEntries(source, v *Revision) bool {
	switch {
	case v.Entries == 0, source.Entries <= v.Entries:
		return false
	case source.NewEntries:
		return true
	}
	// An earlier version can have later entries than v if v is a rollback. Machines then keep those entries.
	ownsSet := source.Entries == source.Number
	return ownsSet && r.Rights.WasFull(source.EntriesBy) && source.suppliesEntries(v, wire.MachineRelease{})
}

// OriginOf returns the number of the set whose entries a set has copied, or else the number itself.
func (r *Release) OriginOf(set int64) int64 {
	if v := r.Revision(set); v != nil && v.CopiedFrom != 0 {
		return v.CopiedFrom
	}
	return set
}

// Retires reports whether the --each of a version has replaced an earlier set for a machine, which can be nil. That is so if the
// version is for the whole ring of that set. In any other ring, a machine keeps its entry until it has got a later one.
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

// OwnEntriesFrom returns the number of the first set whose entry with the machine's name can be current. A machine that has got
// its entry from a good version does not return to an earlier entry of its own, even if it leaves that version's ring.
func (r *Release) OwnEntriesFrom(m *Machine) (number int64) {
	if held := r.Revision(m.Installed(r.Name).Entry); held != nil && !held.NewEntries && IsGood(held) && r.CheckEntries(held) == nil {
		number = held.Number
	}
	for _, v := range r.Revisions {
		number = max(number, v.OwnFrom[m.ID])
	}
	return number
}

// AcceptsEntries reports whether the entries and copies that a key has added to a set count.
func (r *Release) AcceptsEntries(set SetID, signer string) bool {
	return r.TrustOf(signer) == Full || (signer == set.EntriesBy && r.Rights.MayAddEntries(signer, r.Name))
}
