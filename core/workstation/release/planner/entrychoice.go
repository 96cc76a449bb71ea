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

// EntryQuery says which per-machine file to look for among the files that were published together with one --each (a "set").
// The file called Name is preferred. Otherwise a file that is named after one of Labels matches, such as site=north.
// Either field can be empty.
type EntryQuery struct {
	Name   string
	Labels map[string]string
}

// EntryLookupFunc is the callback with which FindEntrySetNumber looks for a per-machine file in the set of the revision
// "source". It must return an error with orderspec.CodeNoEntry if no file matches. FindEntrySetNumber does not return the
// file itself, so the callback must remember the last one that it found.
type EntryLookupFunc func(source *history.Revision, q EntryQuery) error

// setAction says how the search for a machine's per-machine file treats one set.
type setAction int

const (
	readSet        setAction = iota // take the machine's file if the set has one
	skipSet                         // continue with the next set
	skipOutOfReach                  // continue too, but if no file is found, report that the signer has no access to the machine
	supersedeSet                    // take an older set's file, but with this set's number, because the machine refuses a lower one
	endSearch                       // the machine has no file, because all older ones were replaced
	stopAtHeldSet                   // the machine gets no order
)

// entrySearch holds the arguments of one FindEntrySetNumber call.
type entrySearch struct {
	release          *history.Release
	versionToInstall *history.Revision
	entryName        string
	machine          *history.Machine    // nil for a label, or for a future machine
	sources          []*history.Revision // see history.Release.EntrySourceRevisions
	lookUp           EntryLookupFunc
}

// actionFor decides whether the search may take a per-machine file from the set of "source", which is one of s.sources, and
// if not, whether it continues with older sets.
func (s entrySearch) actionFor(source *history.Revision) setAction {
	r, m := s.release, s.machine
	isFallback := source.EntriesRevision < s.versionToInstall.EntriesRevision
	isPruned := len(r.ObjectsOf(history.KindEntries, source.EntriesRevision)) == 0
	isHeld := r.CheckEntrySigners(source) != nil
	isRetired := s.isSetObsolete(source) && !s.rollbackKeepsCurrentSet(source)
	isUnusableFallback := isFallback && (isHeld || isPruned)

	isOver := isRetired || isUnusableFallback
	replacedSecret := source.OnlyNewEntries && source.CopiedFromSet == 0 && source.OpenedBody != nil
	switch {
	case m != nil && source.OnlyNewEntries && !source.Selects(m):
		return skipSet
	case m != nil && !r.Rights.HadAccessToMachine(source.EntriesSignedBy, m.AudienceKey): // a key with --on must not bring files to other machines
		return skipOutOfReach
	case isOver && replacedSecret: // that secret may have leaked, so the older sets are not safe
		return endSearch
	case isOver:
		return skipSet
	case isHeld && !r.Rights.HadFullAccess(source.EntriesSignedBy): // a removed job must not block the rollback of its version
		return supersedeSet
	case isHeld: // a former member may have replaced a leaked secret, so the earlier secret is not safe
		return stopAtHeldSet
	}

	return readSet
}

// isSetObsolete reports whether a set is obsolete, because a later version in s.sources replaced it with its own --each.
func (s entrySearch) isSetObsolete(source *history.Revision) bool {
	return slices.ContainsFunc(s.sources, func(later *history.Revision) bool {
		owner := cmp.Or(s.release.Revision(later.EntriesRevision), later)
		counts := later == s.versionToInstall || history.IsGood(later)
		if later.OnlyNewEntries || !counts || !s.release.ObsoletesEntrySet(owner, source.EntriesRevision, s.machine) {
			return false
		}
		return s.release.Rights.HadFullAccess(later.EntriesSignedBy) || s.release.CheckEntrySigners(later) == nil
	})
}

// rollbackKeepsCurrentSet reports whether a rollback may give the machine its per-machine file from the set of "source", even if a
// later --each has replaced that set. It may if the machine's current file came from that set, because the machine then
// gets no older secret than it has.
func (s entrySearch) rollbackKeepsCurrentSet(source *history.Revision) bool {
	return s.machine != nil && s.versionToInstall.IsRollback() && s.machine.InstalledVersion(s.release.Name).EachEntryNumber == source.EntriesRevision
}

func (s entrySearch) query(source *history.Revision) EntryQuery {
	if s.machine == nil || s.isSetObsolete(source) {
		return EntryQuery{Name: s.entryName}
	}
	if s.release.OriginalEntrySet(source.EntriesRevision) < s.release.OldestAllowedNamedSet(s.machine) {
		return EntryQuery{Labels: s.machine.Labels}
	}
	return EntryQuery{s.entryName, s.machine.Labels}
}

// FindEntrySetNumber finds a machine's per-machine file for installing v. It calls take() for each set that applies, the newest
// first, until one has a file. It returns the set number to put in the order, which the machine uses to refuse older
// files. m is nil if the name is a label, or belongs to no machine yet.
func FindEntrySetNumber(r *history.Release, v *history.Revision, name string, m *history.Machine, take EntryLookupFunc) (number int64, missing error) {
	s := entrySearch{r, v, name, m, r.EntrySourceRevisions(v, m), take}
	for i, source := range s.sources {
		addsEntries := source.OnlyNewEntries && source.OpenedBody != nil
		if m != nil && addsEntries && source.Selects(m) {
			number = max(number, source.EntriesRevision) // even if the file comes from an older set, or every sync would send it again
		}

		switch s.actionFor(source) {
		case skipSet:
		case skipOutOfReach:
			missing = fault.New(fault.NotFound, orderspec.CodeNoEntry,
				"no order was created because the per-machine files in %s were signed by a key that has no access to the machine", r.Name).
				WithSteps(againWithEachHint("to give it a per-machine file", r, name))
		case supersedeSet:
			number = max(number, source.EntriesRevision)
		case endSearch:
			return 0, cmp.Or(missing, errNoCurrentEntry(r, name))
		case stopAtHeldSet:
			return 0, r.CheckEntrySigners(source)
		case readSet:
			err := take(source, s.query(source))
			if err == nil && source.CopiedFromSet != 0 {
				err = s.preferLaterEntry(s.sources[i:])
			}
			if err == nil && source.OnlyNewEntries {
				err = s.preferMachineNamedEntry(s.sources[i:])
			}
			if fault.CodeOf(err) != orderspec.CodeNoEntry {
				return max(number, source.EntriesRevision), err
			}
			if missing == nil {
				missing = err
			}
		}
	}

	return 0, cmp.Or(missing, r.CheckEntrySigners(v), errNoCurrentEntry(r, name))
}

func errNoCurrentEntry(r *history.Release, machine string) error {
	return fault.New(fault.NotFound, orderspec.CodeNoEntry, "no order was created because %s has no current per-machine file for the machine", r.Name).
		WithSteps(againWithEachHint("to give it a per-machine file", r, machine))
}

func againWithEachHint(text string, r *history.Release, machine string) remedy.Step {
	return remedy.Fix(text, "release", "sync", r.Name, "--again", machine, "--each", "DIR").WithPlaceholder()
}

// preferLaterEntry is called after a file was found in sources[0], a set that was copied for a renamed or relabeled
// machine (see Planner.ReplacementsForMoves). Such a set has a new number but old content, so a set with a lower number can hold a
// newer secret. preferLaterEntry looks for a file that was published after the original, and takes that one instead.
// The order keeps the copy's number, because the machine refuses a lower one.
func (s entrySearch) preferLaterEntry(sources []*history.Revision) error {
	for _, source := range sources[1:] {
		isLater := s.release.OriginalEntrySet(source.EntriesRevision) > sources[0].CopiedFromSet
		if !isLater || s.actionFor(source) != readSet {
			continue
		}
		if err := s.lookUp(source, s.query(source)); fault.CodeOf(err) != orderspec.CodeNoEntry {
			return err
		}
	}
	return nil
}

// preferMachineNamedEntry is called after a file was found in sources[0], a set that replaced per-machine files without a new
// version. That file may be named after a label, but a file named after the machine takes precedence even if it is
// older. preferMachineNamedEntry therefore looks for such a file, and stops after the first set that was published with a
// version.
func (s entrySearch) preferMachineNamedEntry(sources []*history.Revision) error {
	for _, source := range sources {
		if s.actionFor(source) == readSet {
			err := s.lookUp(source, EntryQuery{Name: s.query(source).Name})
			if code := fault.CodeOf(err); code != orderspec.CodeNoEntry && code != orderspec.CodeWithheld {
				return err
			}
		}
		if !source.OnlyNewEntries {
			break
		}
	}

	return nil
}

// CheckEntryNotOlder returns an error if "number", the result of FindEntrySetNumber, is lower than the set number of the
// per-machine file that the machine already has. The machine would refuse such an order. m can be nil.
func CheckEntryNotOlder(r *history.Release, m *history.Machine, number int64) error {
	if m == nil || number >= installedEntrySet(r, m) {
		return nil
	}
	return fault.New(fault.Refused, wire.OrderEntryOlder,
		"no order was created: the depot's per-machine file for %s may be older than the machine's copy", r.Name).
		WithSteps(againWithEachHint("to send the file again", r, m.DisplayName()), remedy.Fix("or publish a new version with --each"))
}

// EntrySets gives the planner access to a release's per-machine files in the depot. They can be large, so it reads only the
// sets that it needs.
type EntrySets interface {
	// Entries returns the files in a revision's set, keyed by machine name or by KEY=VALUE.
	Entries(source *history.Revision) (map[string]history.Entry, error)
	// EncryptedForFunc returns a function that reports whether the file with a given name in that set was ever encrypted for
	// the machine.
	EncryptedForFunc(source *history.Revision, m *history.Machine) (func(name string) bool, error)
}

// NamedEntry is a per-machine file, with its name in the --each directory and the revision whose set holds it. The zero
// value means that there is no file.
type NamedEntry struct {
	Name    string
	Archive []byte
	Source  *history.Revision
}

// entryOf returns the per-machine file that a machine gets when it installs v.
func entryOf(r *history.Release, sets EntrySets, v *history.Revision, m *history.Machine) (NamedEntry, error) {
	return readEntry(r, sets, v, m.Name, m)
}

// EntryNamed is like entryOf, but takes the file's name: a KEY=VALUE label, or the name of a machine that need not
// exist yet.
func EntryNamed(r *history.Release, sets EntrySets, v *history.Revision, name string) (NamedEntry, error) {
	return readEntry(r, sets, v, name, r.MachineNamed(name))
}

func readEntry(r *history.Release, sets EntrySets, v *history.Revision, name string, m *history.Machine) (entry NamedEntry, _ error) {
	if v == nil || v.EntriesRevision == 0 {
		return entry, nil
	}
	_, err := FindEntrySetNumber(r, v, name, m, entry.fillingLookupFunc(sets))
	if err == nil {
		return entry, nil
	}
	if fault.CodeOf(err) == orderspec.CodeNoEntry {
		err = nil
	}
	return NamedEntry{}, err
}

func (entry *NamedEntry) fillingLookupFunc(sets EntrySets) EntryLookupFunc {
	return func(source *history.Revision, q EntryQuery) error {
		entries, err := sets.Entries(source)
		if err != nil {
			return err
		}
		exists := func(name string) bool { return entries[name].Archive != nil }
		chosen, err := orderspec.ChoosePerMachineFile(q.Name, q.Labels, exists)
		if !exists(chosen) {
			if err != nil {
				return err
			}
			return fault.New(fault.NotFound, orderspec.CodeNoEntry, "no per-machine file")
		}
		*entry = NamedEntry{chosen, entries[chosen].Archive, source}
		return nil
	}
}
