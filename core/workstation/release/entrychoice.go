package release

import (
	"cmp"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// setsFor returns the revisions whose sets can supply a machine's entry for a version, the latest set first. The first set
// with an entry for the machine wins, so a machine never returns to an earlier secret. m is nil for a future machine.
func (r *Release) setsFor(v *Revision, m *machine) []*Revision {
	sources := []*Revision{v}
	if !r.rings {
		return sources
	}
	var has wire.MachineRelease
	if m != nil {
		has = m.has(r.Name)
	}
	for _, other := range r.revisions {
		if other.removes() {
			break
		}
		if other.suppliesEntries(v, has) {
			sources = append(sources, other)
		}
	}
	slices.SortStableFunc(sources, func(x, y *Revision) int { return cmp.Compare(y.Entries, x.Entries) })
	return slices.CompactFunc(sources, func(x, y *Revision) bool { return x.setID == y.setID })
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
	return isGood(v) && v.Mark().Number < installing.Mark().Number
}

// overridesEntries reports whether a member has given machines later entries, which they get with v in place of v's own.
func (r *Release) overridesEntries(source, v *Revision) bool {
	switch {
	case v.Entries == 0, source.Entries <= v.Entries:
		return false
	case source.NewEntries:
		return true
	}
	// An earlier version can have later entries than v if v is a rollback. Machines then keep those entries.
	ownsSet := source.Entries == source.Number
	return ownsSet && r.rights.wasFull(source.EntriesBy) && source.suppliesEntries(v, wire.MachineRelease{})
}

// setUse says what the search for a machine's entry does with one set.
type setUse int

const (
	readSet        setUse = iota // take the machine's entry if the set has one
	skipSet                      // go on with the next set
	skipOutOfReach               // likewise, and name this cause if no set has an entry
	supersedeSet                 // take an earlier entry, but send it with this set's number, because the machine refuses a lower number
	stopAtHeldSet                // the machine gets no order
)

// decideSetUse judges one result of setsFor.
func (r *Release) decideSetUse(source, installing *Revision, m *machine) setUse {
	forOthers := m != nil && source.NewEntries && !source.selects(m)
	outOfReach := m != nil && !r.rights.reaches(source.EntriesBy, m.address)
	isFallback := source.Entries < installing.Entries
	isPruned := len(r.objectsOf(kindEntries, source.Entries)) == 0
	isHeld := r.checkEntries(source) != nil
	switch {
	case forOthers:
		return skipSet
	case outOfReach: // a key with --on must not bring files to other machines
		return skipOutOfReach
	case isFallback && (isHeld || isPruned): // an old set must not stop a version that has a later set
		return skipSet
	case isHeld && !r.rights.wasFull(source.EntriesBy): // a removed job must not block the rollback of its version
		return supersedeSet
	case isHeld: // a former member may have replaced a leaked secret, so the earlier secret is not safe
		return stopAtHeldSet
	}
	return readSet
}

// takeEntry looks for a machine's entry in one set, by its name and by these labels. It keeps the entry that it has found last.
type takeEntry func(set *eachSet, labels map[string]string) error

// findEntry calls take() with the sets of setsFor, until one has the machine's entry. It returns the number of that entry.
func (s *sender) findEntry(r *Release, v *Revision, m *machine, take takeEntry) (number int64, missing error) {
	sources := r.setsFor(v, m)
	for i, revision := range sources {
		switch r.decideSetUse(revision, v, m) {
		case skipSet:
		case skipOutOfReach:
			missing = fault.New(fault.NotFound, orderspec.CodeNoEntry, "no order, because the entries of %s come from a key that does not count on the machine", r.Name).
				WithSteps(remedy.Fix("to give it an entry", "release", "sync", r.Name, "--again", m.label(), "--each", "DIR").WithPlaceholder())
		case supersedeSet:
			number = max(number, revision.Entries)
		case stopAtHeldSet:
			return 0, r.checkEntries(revision)
		case readSet:
			err := take(s.entriesOf(r, revision), m.labelsOrNone())
			if err == nil && revision.CopiedFrom != 0 {
				err = s.preferLaterEntry(r, v, m, sources[i:], take)
			}
			if err == nil && revision.NewEntries {
				err = s.preferOwnEntry(r, v, m, sources[i:], take)
			}
			if fault.CodeOf(err) != orderspec.CodeNoEntry {
				return max(number, revision.Entries), err
			}
			missing = cmp.Or(missing, err)
		}
	}
	return 0, cmp.Or(missing, r.checkEntries(v))
}

// originOf returns the number of the set whose entries a set has copied, or else the number itself.
func (r *Release) originOf(set int64) int64 {
	if v := r.revision(set); v != nil && v.CopiedFrom != 0 {
		return v.CopiedFrom
	}
	return set
}

// preferLaterEntry keeps the copy in sources[0] from hiding an entry that is later than its original, such as that of a
// version that was promoted after the machine had moved. The order keeps the copy's number, because the machine refuses a lower one.
func (s *sender) preferLaterEntry(r *Release, v *Revision, m *machine, sources []*Revision, take takeEntry) error {
	for _, source := range sources[1:] {
		isLater := r.originOf(source.Entries) > sources[0].CopiedFrom
		if !isLater || r.decideSetUse(source, v, m) != readSet {
			continue
		}
		if err := take(s.entriesOf(r, source), m.labelsOrNone()); fault.CodeOf(err) != orderspec.CodeNoEntry {
			return err
		}
	}
	return nil
}

// preferOwnEntry keeps the replaced entry of a label from hiding a machine's own entry. Only a version's --each ends that entry.
func (s *sender) preferOwnEntry(r *Release, v *Revision, m *machine, sources []*Revision, take takeEntry) error {
	for _, source := range sources {
		if r.decideSetUse(source, v, m) == readSet {
			err := take(s.entriesOf(r, source), nil)
			if code := fault.CodeOf(err); code != orderspec.CodeNoEntry && code != orderspec.CodeWithheld {
				return err
			}
		}
		if !source.NewEntries {
			break
		}
	}
	return nil
}
