package planner

import (
	"cmp"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
)

// setUse says what the search for a machine's entry does with one set.
type setUse int

const (
	readSet        setUse = iota // take the machine's entry if the set has one
	skipSet                      // go on with the next set
	skipOutOfReach               // likewise, and name this cause if no set has an entry
	supersedeSet                 // take an earlier entry, but send it with this set's number, because the machine refuses a lower number
	stopAtHeldSet                // the machine gets no order
)

// decideSetUse judges one result of SetsFor.
func decideSetUse(r *history.Release, source, installing *history.Revision, m *history.Machine) setUse {
	forOthers := m != nil && source.NewEntries && !source.Selects(m)
	outOfReach := m != nil && !r.Rights.Reaches(source.EntriesBy, m.Address)
	isFallback := source.Entries < installing.Entries
	isPruned := len(r.ObjectsOf(history.KindEntries, source.Entries)) == 0
	isHeld := r.CheckEntries(source) != nil
	switch {
	case forOthers:
		return skipSet
	case outOfReach: // a key with --on must not bring files to other machines
		return skipOutOfReach
	case isFallback && (isHeld || isPruned): // an old set must not stop a version that has a later set
		return skipSet
	case isHeld && !r.Rights.WasFull(source.EntriesBy): // a removed job must not block the rollback of its version
		return supersedeSet
	case isHeld: // a former member may have replaced a leaked secret, so the earlier secret is not safe
		return stopAtHeldSet
	}
	return readSet
}

// takeEntry looks for a machine's entry in one set, by its name and by these labels. It keeps the entry that it has found last.
type takeEntry func(source *history.Revision, labels map[string]string) error

// FindEntry calls take() with the sets of SetsFor, until one has the machine's entry. It returns the number of that entry.
func FindEntry(r *history.Release, v *history.Revision, m *history.Machine, take takeEntry) (number int64, missing error) {
	sources := r.SetsFor(v, m)
	for i, revision := range sources {
		switch decideSetUse(r, revision, v, m) {
		case skipSet:
		case skipOutOfReach:
			missing = fault.New(fault.NotFound, orderspec.CodeNoEntry, "no order, because the entries of %s come from a key that does not count on the machine", r.Name).
				WithSteps(remedy.Fix("to give it an entry", "release", "sync", r.Name, "--again", m.DisplayName(), "--each", "DIR").WithPlaceholder())
		case supersedeSet:
			number = max(number, revision.Entries)
		case stopAtHeldSet:
			return 0, r.CheckEntries(revision)
		case readSet:
			err := take(revision, m.LabelsOrNone())
			if err == nil && revision.CopiedFrom != 0 {
				err = preferLaterEntry(r, v, m, sources[i:], take)
			}
			if err == nil && revision.NewEntries {
				err = preferOwnEntry(r, v, m, sources[i:], take)
			}
			if fault.CodeOf(err) != orderspec.CodeNoEntry {
				return max(number, revision.Entries), err
			}
			missing = cmp.Or(missing, err)
		}
	}
	return 0, cmp.Or(missing, r.CheckEntries(v))
}

// preferLaterEntry keeps the copy in sources[0] from hiding an entry that is later than its original, such as that of a
// version that was promoted after the machine had moved. The order keeps the copy's number, because the machine refuses a lower one.
func preferLaterEntry(r *history.Release, v *history.Revision, m *history.Machine, sources []*history.Revision, take takeEntry) error {
	for _, source := range sources[1:] {
		isLater := r.OriginOf(source.Entries) > sources[0].CopiedFrom
		if !isLater || decideSetUse(r, source, v, m) != readSet {
			continue
		}
		if err := take(source, m.LabelsOrNone()); fault.CodeOf(err) != orderspec.CodeNoEntry {
			return err
		}
	}
	return nil
}

// preferOwnEntry keeps the replaced entry of a label from hiding a machine's own entry. Only a version's --each ends that entry.
func preferOwnEntry(r *history.Release, v *history.Revision, m *history.Machine, sources []*history.Revision, take takeEntry) error {
	for _, source := range sources {
		if decideSetUse(r, source, v, m) == readSet {
			err := take(source, nil)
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
