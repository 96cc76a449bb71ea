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

// The depot stores each per-machine file encrypted for the team, but an order needs a copy that is encrypted for its
// machine. A job does not have the team key, so it cannot make such copies. Members therefore store them in the depot,
// and a job attaches them to its orders without being able to read them.

// CopyKind says what kind of encrypted copy of a per-machine file the depot has for a machine.
type CopyKind int

const (
	NoCopy         CopyKind = iota
	ExpiredCopy             // encrypted for the admission's one-time key, but too old to use
	AdmissionCopy           // encrypted for the admission's one-time key
	CurrentKeyCopy          // encrypted for the machine's current encryption key
)

// admissionCopyDays is how long a job may use a copy that was encrypted for the one-time key in a machine's admission.
// The machine can decrypt it for at least 31 days after joining, so this leaves the order a week to arrive.
const admissionCopyDays = 24

// AdmissionCopiesUsable reports whether the document is new enough for a job to use the copies in it that were encrypted for an
// admission's one-time key.
func (d CopiesDoc) AdmissionCopiesUsable(now time.Time) bool {
	return now.Sub(d.At) < admissionCopyDays*24*time.Hour
}

// CopySearch is the input of ChooseEntryCopy. It describes one machine, and the set in which to look for that machine's
// per-machine file.
type CopySearch struct {
	Set         EntrySetID
	MachineName string
	Labels      map[string]string
	UnjoinedErr error // if set, the machine has not joined, so no new copy may be encrypted for it

	StoredCopyKind func(entry string) CopyKind
	LoadEntries    func() (map[string]Entry, error) // reads the whole set, which can be large, so it is called only if needed
}

// ChooseEntryCopy returns the name of the per-machine file that a machine gets, and which stored copy its order should
// carry. If it returns NoCopy without an error, the caller must encrypt a new copy.
func (r *Release) ChooseEntryCopy(s CopySearch) (string, CopyKind, error) {
	if s.StoredCopyKind(s.MachineName) == CurrentKeyCopy {
		return s.MachineName, CurrentKeyCopy, nil
	}
	if s.UnjoinedErr != nil {
		return r.chooseStoredEntryCopy(s)
	}

	entries, err := s.LoadEntries()
	if errors.Is(err, ErrNoTeamKey) {
		return r.chooseStoredEntryCopy(s)
	}
	if err != nil {
		return "", NoCopy, err
	}

	exists := func(name string) bool { return entries[name].Archive != nil }
	name, err := orderspec.ChoosePerMachineFile(s.MachineName, s.Labels, exists)
	switch {
	case err != nil:
		return "", NoCopy, err
	case !exists(name):
		return "", NoCopy, r.errNoEntry(s, entries)
	case s.StoredCopyKind(name) == CurrentKeyCopy:
		return name, CurrentKeyCopy, nil
	}

	return name, NoCopy, nil
}

// chooseStoredEntryCopy is ChooseEntryCopy for a command that cannot make a new copy, and so must use a stored one. That is the
// case for a job, which cannot decrypt the per-machine files, and for a machine that has not joined
// (CopySearch.UnjoinedErr).
func (r *Release) chooseStoredEntryCopy(s CopySearch) (string, CopyKind, error) {
	name, err := orderspec.ChoosePerMachineFile(s.MachineName, s.Labels, func(name string) bool { return s.StoredCopyKind(name) != NoCopy })
	if err != nil {
		return "", NoCopy, err
	}

	switch stored := s.StoredCopyKind(name); {
	case stored == CurrentKeyCopy:
		return name, stored, nil
	case s.UnjoinedErr != nil:
		return "", NoCopy, s.UnjoinedErr
	case stored == AdmissionCopy:
		return name, stored, nil
	case stored == ExpiredCopy:
		return "", NoCopy, fault.New(fault.NotFound, orderspec.CodeNoEntry,
			"no order was created because the per-machine file in %s was encrypted for the machine's admission more than %d days ago",
			r.Name, admissionCopyDays).WithSteps(remedy.Fix("a member with full access can re-encrypt it for the machine with", "release", "sync"))
	}

	return "", NoCopy, fault.New(fault.NotFound, orderspec.CodeNoEntry,
		"no order was created because no per-machine file in %s has been encrypted for the machine", r.Name).
		WithSteps(remedy.Fix("a member with full access can encrypt it with", "release", "sync"))
}

func (r *Release) errNoEntry(s CopySearch, entries map[string]Entry) error {
	nearMiss := orderspec.SimilarFileNameHint(s.MachineName, slices.Sorted(maps.Keys(entries)))
	step := remedy.Fix("to add it", "release", "sync", r.Name, "--each", "DIR").WithPlaceholder()
	if s.Set.EntriesRevision > r.LastNumber() { // this command publishes the set, so a sync may find no version
		step = remedy.Fix("add a file named after the machine to the --each directory, and publish again")
	}
	return fault.New(fault.NotFound, orderspec.CodeNoEntry,
		"no order was created because %s has no per-machine file named after the machine%s", r.Name, nearMiss).WithSteps(step)
}
