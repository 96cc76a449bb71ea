// Package release keeps the version that this machine has of each release, its files, and the script that verifies it (R51). It must
// know neither the plane nor how sessions are created.
//
// # Invariants
//
//  1. A version becomes current only after the session of its order has succeeded, and has flushed the local file
//     systems (see shim.Config.FlushesOnSuccess). The number of a release never falls, and neither does that of its entry,
//     unless the device gets a new ID (see former.go).
//  2. A release has at most one attempt at a time, so an order is judged against a number that stays while it runs.
//  3. A current version has the check that its order brought, or none.
//
// # Crashes
//
// Everything but the checks and ArchiveCache is in one file, which is replaced as a whole. An attempt is in it, and its
// check on the disk, before its session is created. The session keeps its own result, so whichever agentd finds an attempt
// asks the session and resolves it. Resolving is one write. If that write fails, the memory is right, and ResolveAttempts
// tries again. A check is removed only after a file that does not name it has been written.
package release

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

const (
	// maxRemovedReleases is how many removed releases keep their numbers. The oldest one makes room.
	maxRemovedReleases = 256
	maxFile            = 1 << 20
)

// Errors of Keeper.ReserveAttempt.
var (
	ErrAlreadyCurrent  = errors.New("the machine already has this version")
	ErrOlderVersion    = errors.New("the machine has a newer version")
	ErrEntryOlder      = errors.New("the machine has a newer per-machine file")
	ErrFutureVersion   = errors.New("the version is dated in the future")
	ErrTooManyReleases = errors.New("the machine has too many releases")
	ErrBusy            = errors.New("another order for this release is still in progress")
)

// ErrDamaged means that the file is lost, so the machine accepts any version.
var ErrDamaged = errors.New("the record of releases is damaged")

// Version is a version with the session that has installed it, or that tries to.
type Version struct {
	wire.ReleaseMark
	InstallSessionID   string `json:"session"`
	CheckedByScript    bool   `json:"checked,omitempty"` // Keeper.ChecksDir has a check under the session's ID
	CheckBoundToAuthor bool   `json:"bound,omitempty"`   // that check names its author
	EntryNumber        int64  `json:"entry,omitempty"`   // see wire.MachineRelease
	// EntryUnnumbered means that a per-machine file came without a number for EntryNumber. Older agents ignore the field.
	EntryUnnumbered bool `json:"unnumbered,omitempty"`
}

// stateFile is the content of the file. Its keys are the names of the releases.
type stateFile struct {
	Current  map[string]Version `json:"current"`
	Attempts map[string]Version `json:"attempts"`
	// FormerIDVersions has the versions that ForgetFormerIDVersions took out of Current. Older agents ignore and drop the field.
	FormerIDVersions map[string]Version `json:"former,omitempty"`
}

// Outcome says what has become of a session.
type Outcome int

// Values of Outcome.
const (
	Undecided Outcome = iota
	Succeeded
	SucceededWithoutCheck // see wire.WarningCheckNotKept
	Failed
)

// Keeper keeps the versions. It is safe for concurrent use.
type Keeper struct {
	StatePath string
	ChecksDir string // the directory of the checks
	// OnCurrentChange is called when the result of Current has changed. It must not block.
	OnCurrentChange func()

	current            atomic.Pointer[[]Version]
	releasesOfFormerID atomic.Pointer[[]wire.MachineRelease] // see ReleasesOfFormerID
	formerMachineID    atomic.Pointer[string]

	mu                 sync.Mutex
	state              stateFile       // its maps are nil until the file has been read
	attemptsStarting   map[string]bool // the releases whose attempts have no session yet
	sessionsOfFormerID []string        // the sessions that ForgetFormerIDVersions has ruled out
	unsaved            bool
}

// Load reads the file, unless it has been read. After ErrDamaged, the Keeper works without the former content.
func (k *Keeper) Load() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.load()
}

func (k *Keeper) load() error {
	if k.state.Current != nil {
		return nil
	}

	text, err := durable.ReadPrivate(k.StatePath, maxFile)
	var stored stateFile
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = nil
	case err != nil:
		return fmt.Errorf("cannot read the record of releases: %w", err)
	case json.Unmarshal(text, &stored) != nil:
		stored, err = stateFile{}, ErrDamaged
	}

	k.state = stateFile{validVersions(stored.Current), validVersions(stored.Attempts), validVersions(stored.FormerIDVersions)}
	k.attemptsStarting = map[string]bool{}
	k.cacheCurrentVersions()
	k.archives().removeUnknownReleases(func(name string) bool {
		return !k.state.Current[name].IsRemoval() || !k.state.Attempts[name].IsRemoval()
	})
	return err
}

func (k *Keeper) archives() ArchiveCache { return ArchiveCacheIn(filepath.Dir(k.StatePath)) }

func validVersions(stored map[string]Version) map[string]Version {
	versions := map[string]Version{}
	for name, v := range stored {
		if v.Name == name && v.Check() == nil && wire.IsSessionID(v.InstallSessionID) {
			versions[name] = v
		}
	}
	return versions
}

func (k *Keeper) cacheCurrentVersions() {
	k.cacheFormerReleases()
	if len(k.state.Current) == 0 && k.Current() == nil {
		return
	}
	current := []Version{}
	for _, name := range slices.Sorted(maps.Keys(k.state.Current)) {
		if v := k.state.Current[name]; !v.IsRemoval() {
			current = append(current, v)
		}
	}
	k.current.Store(&current)
}

// Current returns the versions by name, without removed releases. It is nil only if the machine never had a release. It
// never waits for the disk. The caller must not change the slice.
func (k *Keeper) Current() []Version {
	if current := k.current.Load(); current != nil {
		return *current
	}
	return nil
}

// IsDeploying reports whether an order of the release has started and not ended.
func (k *Keeper) IsDeploying(name string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	_, tried := k.state.Attempts[name]
	return tried
}

// ReserveAttempt judges the order of a version, and makes it the release's attempt. After a success, the caller calls RecordAttempt
// before it creates the session, and ClearStartingMark in any case.
//
// With the number that the machine has, an order installs the version again, leaves the release, or returns to it.
func (k *Keeper) ReserveAttempt(o *wire.Order, session string, now time.Time) error {
	mark := *o.Release
	k.mu.Lock()
	defer k.mu.Unlock()

	if err := k.load(); err != nil && !errors.Is(err, ErrDamaged) {
		return err
	}

	has := k.state.Current[mark.Name]
	_, busy := k.state.Attempts[mark.Name]
	switch {
	case max(mark.Number, o.Each.EntryNumber()) > now.Add(wire.MaxOrderClockAhead).UnixMilli():
		return ErrFutureVersion
	case mark.Number < has.Number:
		return ErrOlderVersion
	case busy:
		return ErrBusy
	case mark.Number == has.Number && mark.IsRemoval() == has.IsRemoval() && o.Env[wire.ReinstallEnvVar] == "":
		return ErrAlreadyCurrent
	case o.Each != nil && o.Each.EntryNumber() < has.EntryNumber:
		return ErrEntryOlder
	case !mark.IsRemoval() && has.IsRemoval() && k.projectedReleaseCount() >= wire.MaxReleases:
		return ErrTooManyReleases
	}

	attempt := Version{ReleaseMark: mark, InstallSessionID: session, EntryNumber: max(o.Each.EntryNumber(), has.EntryNumber)}
	attempt.EntryUnnumbered = o.Each != nil && attempt.EntryNumber == 0
	if mark.IsRemoval() && mark.Number > has.Number { // the team has forgotten all entries
		attempt.EntryNumber = 0
	}

	k.state.Attempts[mark.Name] = attempt
	k.attemptsStarting[mark.Name] = true
	return nil
}

// projectedReleaseCount returns how many releases the machine has if all attempts succeed.
func (k *Keeper) projectedReleaseCount() int {
	n := len(k.Current())
	for name, v := range k.state.Attempts {
		if !v.IsRemoval() && k.state.Current[name].IsRemoval() {
			n++
		}
	}
	return n
}

// RecordAttempt writes a reserved attempt to the disk, with the check that the version will have. check can be nil.
func (k *Keeper) RecordAttempt(name string, check *HealthScript) error {
	k.mu.Lock()
	defer k.mu.Unlock()

	attempt := k.state.Attempts[name]
	k.unsaved = true // so that ResolveAttempts removes what a failure leaves
	if check != nil && !attempt.IsRemoval() {
		if err := k.storeHealthScript(attempt.InstallSessionID, check); err != nil {
			return fmt.Errorf("cannot store the release's health check: %w", err)
		}
		attempt.CheckedByScript = true
		attempt.CheckBoundToAuthor = check.AuthorFingerprint() != ""
		k.state.Attempts[name] = attempt
	}

	return k.save()
}

// ClearStartingMark says that the session of a reserved attempt exists now, or never will.
func (k *Keeper) ClearStartingMark(name string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.attemptsStarting, name)
}

// ResolveAttempts ends the attempts whose sessions have an outcome.
func (k *Keeper) ResolveAttempts(outcomeOf func(session string) Outcome) error {
	k.mu.Lock()
	defer k.mu.Unlock()

	if err := k.load(); err != nil {
		return err
	}

	changed := false
	for name, attempt := range k.state.Attempts {
		if k.attemptsStarting[name] {
			continue
		}

		ended := outcomeOf(attempt.InstallSessionID)
		if ended != Undecided && slices.Contains(k.sessionsOfFormerID, attempt.InstallSessionID) {
			if ended != Failed {
				k.state.FormerIDVersions[name] = attempt
				changed = true
			}
			ended = Failed
		}

		switch ended {
		case Undecided:
			continue
		case SucceededWithoutCheck:
			attempt.CheckedByScript = false
			fallthrough
		case Succeeded:
			k.state.Current[name] = attempt
			delete(k.state.FormerIDVersions, name)
			changed = true
		}

		k.archives().promoteOrDropAttempt(attempt, ended != Failed)
		delete(k.state.Attempts, name)
		k.unsaved = true
	}

	if !k.unsaved {
		return nil
	}

	k.pruneOldRemovalRecords()
	err := k.save()
	if changed {
		k.cacheCurrentVersions()
		k.OnCurrentChange()
	}

	return err
}

// pruneOldRemovalRecords applies maxRemovedReleases.
func (k *Keeper) pruneOldRemovalRecords() {
	removed := slices.DeleteFunc(slices.Collect(maps.Values(k.state.Current)), func(v Version) bool { return !v.IsRemoval() })
	slices.SortFunc(removed, func(a, b Version) int { return cmp.Compare(b.Number, a.Number) })
	for _, v := range removed[min(len(removed), maxRemovedReleases):] {
		delete(k.state.Current, v.Name)
	}
}

func (k *Keeper) save() error {
	text, _ := durable.MarshalUpdate(k.StatePath, k.state) // never fails: it has only numbers and strings
	if err := durable.WriteFile(k.StatePath, text, 0o600); err != nil {
		return fmt.Errorf("cannot write the record of releases: %w", err)
	}
	k.unsaved = false
	k.removeUnusedChecks()
	return nil
}
