package history

import (
	"errors"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// An order carries a copy of an entry, which is sealed for its machine. A job cannot read a set, so it only passes on the
// copies that a member has stored.

// Copy says what the depot has of one entry for one machine.
type Copy int

const (
	NoCopy        Copy = iota
	ExpiredCopy        // it is for the machine's admission, and too old
	AdmissionCopy      // it is for the machine's admission
	OwnCopy            // it is for the machine's present address
)

// admissionCopyDays is how long a job passes on a copy for the address of an admission. A machine can read it for at least
// 31 days after it has joined, which leaves a week for the order.
const admissionCopyDays = 24

// IsRecent reports whether a job may still pass on the document's copies for admissions.
func (d CopiesDoc) IsRecent(now time.Time) bool {
	return now.Sub(d.At) < admissionCopyDays*24*time.Hour
}

// CopySearch has the facts about one machine and one set.
type CopySearch struct {
	Set      SetID
	Name     string
	Labels   map[string]string
	Unjoined error // why nobody may seal a new copy for the machine, or nil

	Stored  func(entry string) Copy
	Entries func() (map[string]Entry, error) // a set can be large, so this is called only if the copies do not decide
}

// ChooseCopy returns the name of a machine's entry, and the copy that its order carries. With NoCopy, the caller seals a copy.
func (r *Release) ChooseCopy(s CopySearch) (string, Copy, error) {
	if s.Stored(s.Name) == OwnCopy {
		return s.Name, OwnCopy, nil
	}
	if s.Unjoined != nil {
		return r.chooseStoredCopy(s)
	}
	entries, err := s.Entries()
	if errors.Is(err, ErrNoTeamKey) {
		return r.chooseStoredCopy(s)
	}
	if err != nil {
		return "", NoCopy, err
	}
	exists := func(name string) bool { return entries[name].Archive != nil }
	name, err := orderspec.ChooseEntry(s.Name, s.Labels, exists)
	switch {
	case err != nil:
		return "", NoCopy, err
	case !exists(name):
		return "", NoCopy, r.errNoEntry(s, entries)
	case s.Stored(name) == OwnCopy:
		return name, OwnCopy, nil
	}
	return name, NoCopy, nil
}

// chooseStoredCopy is ChooseCopy for a command that cannot or must not seal a new copy.
func (r *Release) chooseStoredCopy(s CopySearch) (string, Copy, error) {
	name, err := orderspec.ChooseEntry(s.Name, s.Labels, func(name string) bool { return s.Stored(name) != NoCopy })
	if err != nil {
		return "", NoCopy, err
	}
	switch stored := s.Stored(name); {
	case stored == OwnCopy:
		return name, stored, nil
	case s.Unjoined != nil:
		return "", NoCopy, s.Unjoined
	case stored == AdmissionCopy:
		return name, stored, nil
	case stored == ExpiredCopy:
		return "", NoCopy, fault.New(fault.NotFound, orderspec.CodeNoEntry, "no order was created because the per-machine file in %s was encrypted for the machine's admission more than %d days ago",
			r.Name, admissionCopyDays).WithSteps(remedy.Fix("a member with full access can re-encrypt it for the machine with", "release", "sync"))
	}
	return "", NoCopy, fault.New(fault.NotFound, orderspec.CodeNoEntry, "no order was created because no per-machine file in %s has been encrypted for the machine", r.Name).
		WithSteps(remedy.Fix("a member with full access can encrypt it with", "release", "sync"))
}

func (r *Release) errNoEntry(s CopySearch, entries map[string]Entry) error {
	nearMiss := orderspec.NearMiss(s.Name, slices.Sorted(maps.Keys(entries)))
	step := remedy.Fix("to add it", "release", "sync", r.Name, "--each", "DIR").WithPlaceholder()
	if s.Set.Entries > r.Head() { // this command publishes the set, so a sync may find no version
		step = remedy.Fix("add a file named after the machine to the --each directory, and publish again")
	}
	return fault.New(fault.NotFound, orderspec.CodeNoEntry, "no order was created because %s has no per-machine file named after the machine%s", r.Name, nearMiss).WithSteps(step)
}
