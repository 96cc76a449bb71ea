package planner

import (
	"cmp"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
)

// Query says which per-machine file to look for among the files that were published together with one --each (a "set").
// The file called Name is preferred. Otherwise a file that is named after one of Labels matches, such as site=north.
// Either field can be empty.
type Query struct {
	Name   string
	Labels map[string]string
}

// TakeEntry is the callback with which FindEntry looks for a per-machine file in the set of the revision "source". It
// must return an error with orderspec.CodeNoEntry if no file matches. FindEntry does not return the file itself, so the
// callback must remember the last one that it found.
type TakeEntry func(source *history.Revision, q Query) error

// setUse says how the search for a machine's per-machine file treats one set.
type setUse int

const (
	readSet        setUse = iota // take the machine's file if the set has one
	skipSet                      // continue with the next set
	skipOutOfReach               // continue too, but if no file is found, report that the signer has no access to the machine
	supersedeSet                 // take an older set's file, but with this set's number, because the machine refuses a lower one
	endSearch                    // the machine has no file, because all older ones were replaced
	stopAtHeldSet                // the machine gets no order
)

// entrySearch holds the arguments of one FindEntry call.
type entrySearch struct {
	r          *history.Release
	installing *history.Revision
	name       string
	m          *history.Machine    // nil for a label, or for a future machine
	sources    []*history.Revision // see history.Release.SetsFor
	take       TakeEntry
}

// use decides whether the search may take a per-machine file from the set of "source", which is one of s.sources, and
// if not, whether it continues with older sets.
func (s entrySearch) use(source *history.Revision) setUse {
	r, m := s.r, s.m
	isFallback := source.Entries < s.installing.Entries
	isPruned := len(r.ObjectsOf(history.KindEntries, source.Entries)) == 0
	isHeld := r.CheckEntries(source) != nil
	isRetired := s.isRetired(source) && !s.keepsOwn(source)
	isUnusableFallback := isFallback && (isHeld || isPruned)

	isOver := isRetired || isUnusableFallback
	switch {
	case m != nil && source.NewEntries && !source.Selects(m):
		return skipSet
	case m != nil && !r.Rights.Reaches(source.EntriesBy, m.AudienceKey): // a key with --on must not bring files to other machines
		return skipOutOfReach
	case isOver && source.NewEntries && source.CopiedFrom == 0 &&
		source.Content != nil: // this set replaced a secret that may have leaked, so the older sets are not safe
		return endSearch
	case isOver:
		return skipSet
	case isHeld && !r.Rights.WasFull(source.EntriesBy): // a removed job must not block the rollback of its version
		return supersedeSet
	case isHeld: // a former member may have replaced a leaked secret, so the earlier secret is not safe
		return stopAtHeldSet
	}

	return readSet
}

// isRetired reports whether a set is obsolete, because a later version in s.sources replaced it with its own --each.
func (s entrySearch) isRetired(source *history.Revision) bool {
	return slices.ContainsFunc(s.sources, func(later *history.Revision) bool {
		owner := cmp.Or(s.r.Revision(later.Entries), later)
		counts := later == s.installing || history.IsGood(later)
		if later.NewEntries || !counts || !s.r.Retires(owner, source.Entries, s.m) {
			return false
		}
		return s.r.Rights.WasFull(later.EntriesBy) || s.r.CheckEntries(later) == nil
	})
}

// keepsOwn reports whether a rollback may give the machine its per-machine file from the set of "source", even if a
// later --each has replaced that set. It may if the machine's current file came from that set, because the machine then
// gets no older secret than it has.
func (s entrySearch) keepsOwn(source *history.Revision) bool {
	return s.m != nil && s.installing.IsRollback() && s.m.Installed(s.r.Name).Entry == source.Entries
}

func (s entrySearch) query(source *history.Revision) Query {
	if s.m == nil || s.isRetired(source) {
		return Query{Name: s.name}
	}
	if s.r.OriginOf(source.Entries) < s.r.OwnEntriesFrom(s.m) {
		return Query{Labels: s.m.Labels}
	}
	return Query{s.name, s.m.Labels}
}

// FindEntry finds a machine's per-machine file for installing v. It calls take() for each set that applies, the newest
// first, until one has a file. It returns the set number to put in the order, which the machine uses to refuse older
// files. m is nil if the name is a label, or belongs to no machine yet.
func FindEntry(r *history.Release, v *history.Revision, name string, m *history.Machine, take TakeEntry) (number int64, missing error) {
	s := entrySearch{r, v, name, m, r.SetsFor(v, m), take}
	for i, source := range s.sources {
		if m != nil && source.NewEntries && source.Content != nil && source.Selects(m) {
			number = max(number, source.Entries) // even if the file comes from an older set, or every sync would send it again
		}

		switch s.use(source) {
		case skipSet:
		case skipOutOfReach:
			missing = fault.New(fault.NotFound, orderspec.CodeNoEntry,
				"no order was created because the per-machine files in %s were signed by a key that has no access to the machine", r.Name).
				WithSteps(againWithEach("to give it a per-machine file", r, name))
		case supersedeSet:
			number = max(number, source.Entries)
		case endSearch:
			return 0, cmp.Or(missing, errNoCurrentEntry(r, name))
		case stopAtHeldSet:
			return 0, r.CheckEntries(source)
		case readSet:
			err := take(source, s.query(source))
			if err == nil && source.CopiedFrom != 0 {
				err = s.preferLaterEntry(s.sources[i:])
			}
			if err == nil && source.NewEntries {
				err = s.preferOwnEntry(s.sources[i:])
			}
			if fault.CodeOf(err) != orderspec.CodeNoEntry {
				return max(number, source.Entries), err
			}
			missing = cmp.Or(missing, err)
		}
	}

	return 0, cmp.Or(missing, r.CheckEntries(v), errNoCurrentEntry(r, name))
}

func errNoCurrentEntry(r *history.Release, machine string) error {
	return fault.New(fault.NotFound, orderspec.CodeNoEntry, "no order was created because %s has no current per-machine file for the machine", r.Name).
		WithSteps(againWithEach("to give it a per-machine file", r, machine))
}

func againWithEach(text string, r *history.Release, machine string) remedy.Step {
	return remedy.Fix(text, "release", "sync", r.Name, "--again", machine, "--each", "DIR").WithPlaceholder()
}

// preferLaterEntry is called after a file was found in sources[0], a set that was copied for a renamed or relabeled
// machine (see Planner.Copies). Such a set has a new number but old content, so a set with a lower number can hold a
// newer secret. preferLaterEntry looks for a file that was published after the original, and takes that one instead.
// The order keeps the copy's number, because the machine refuses a lower one.
func (s entrySearch) preferLaterEntry(sources []*history.Revision) error {
	for _, source := range sources[1:] {
		isLater := s.r.OriginOf(source.Entries) > sources[0].CopiedFrom
		if !isLater || s.use(source) != readSet {
			continue
		}
		if err := s.take(source, s.query(source)); fault.CodeOf(err) != orderspec.CodeNoEntry {
			return err
		}
	}
	return nil
}

// preferOwnEntry is called after a file was found in sources[0], a set that replaced per-machine files without a new
// version. That file may be named after a label, but a file named after the machine takes precedence even if it is
// older. preferOwnEntry therefore looks for such a file, and stops after the first set that was published with a
// version.
func (s entrySearch) preferOwnEntry(sources []*history.Revision) error {
	for _, source := range sources {
		if s.use(source) == readSet {
			err := s.take(source, Query{Name: s.query(source).Name})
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

// CheckEntryNumber returns an error if "number", the result of FindEntry, is lower than the set number of the
// per-machine file that the machine already has. The machine would refuse such an order. m can be nil.
func CheckEntryNumber(r *history.Release, m *history.Machine, number int64) error {
	if m == nil || number >= entryOn(r, m) {
		return nil
	}
	return fault.New(fault.Refused, wire.OrderEntryOlder,
		"no order was created: the depot's per-machine file for %s may be older than the machine's copy", r.Name).
		WithSteps(againWithEach("to send the file again", r, m.DisplayName()), remedy.Fix("or publish a new version with --each"))
}

// Sets gives the planner access to a release's per-machine files in the depot. They can be large, so it reads only the
// sets that it needs.
type Sets interface {
	// Entries returns the files in a revision's set, keyed by machine name or by KEY=VALUE.
	Entries(source *history.Revision) (map[string]history.Entry, error)
	// SealedFor returns a function that reports whether the file with a given name in that set was ever encrypted for
	// the machine.
	SealedFor(source *history.Revision, m *history.Machine) (func(name string) bool, error)
}

// NamedEntry is a per-machine file, with its name in the --each directory and the revision whose set holds it. The zero
// value means that there is no file.
type NamedEntry struct {
	Name    string
	Archive []byte
	Source  *history.Revision
}

// entryOf returns the per-machine file that a machine gets when it installs v.
func entryOf(r *history.Release, sets Sets, v *history.Revision, m *history.Machine) (NamedEntry, error) {
	return readEntry(r, sets, v, m.Name, m)
}

// EntryNamed is like entryOf, but takes the file's name: a KEY=VALUE label, or the name of a machine that need not
// exist yet.
func EntryNamed(r *history.Release, sets Sets, v *history.Revision, name string) (NamedEntry, error) {
	return readEntry(r, sets, v, name, r.MachineNamed(name))
}

func readEntry(r *history.Release, sets Sets, v *history.Revision, name string, m *history.Machine) (entry NamedEntry, _ error) {
	if v == nil || v.Entries == 0 {
		return entry, nil
	}
	_, err := FindEntry(r, v, name, m, entry.takeFrom(sets))
	if err == nil {
		return entry, nil
	}
	if fault.CodeOf(err) == orderspec.CodeNoEntry {
		err = nil
	}
	return NamedEntry{}, err
}

func (entry *NamedEntry) takeFrom(sets Sets) TakeEntry {
	return func(source *history.Revision, q Query) error {
		entries, err := sets.Entries(source)
		if err != nil {
			return err
		}
		exists := func(name string) bool { return entries[name].Archive != nil }
		chosen, err := orderspec.ChooseEntry(q.Name, q.Labels, exists)
		if !exists(chosen) {
			return cmp.Or(err, error(fault.New(fault.NotFound, orderspec.CodeNoEntry, "no per-machine file")))
		}
		*entry = NamedEntry{chosen, entries[chosen].Archive, source}
		return nil
	}
}
