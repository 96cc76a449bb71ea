package authorizedkeys

import (
	"errors"
	"slices"
	"sync"
	"time"

	"fleet.example/fleet/core/protocol/signerfile"
)

// responseTimeout is how long a Keeper's caller waits for the file.
const responseTimeout = 5 * time.Second

// ErrUnresponsive means that the file's file system has not responded in time.
var ErrUnresponsive = errors.New("authorized_keys does not respond; the agent updates it when it does")

// Keeper accesses a file that may be on a dead network share, without holding up its callers (R43). It is safe for
// concurrent use.
//
// One access runs at a time. If it times out, the Keeper is stalled: every call fails immediately, so nobody can
// confirm a removal (R49). A write that was missed meanwhile is made up for with the newest list before the stall ends.
// If agentd exits first, the write is lost, and the next agentd reports the former keys that are still in the file.
type Keeper struct {
	// Read is PresentFingerprints, and Write is SyncTeamBlockIf, for the file.
	Read  func(fingerprints []string) ([]string, error)
	Write func(list signerfile.TeamList, isCurrent func() bool) error
	// NewestList returns the list in force. It also removes those of the given keys that have not returned to the team.
	NewestList func(removed []string) (signerfile.TeamList, error)
	// OnCaughtUp is called after a stall in which a write was missed, with the error of the late write.
	OnCaughtUp func(error)

	callMu sync.Mutex // held while a caller waits

	mu          sync.Mutex
	stalled     bool
	missedWrite bool
	removed     []string // the former keys of the missed lists
}

// Sync writes the list. If it returns ErrUnresponsive, the newest list is written when the file responds.
func (k *Keeper) Sync(list signerfile.TeamList) error {
	return k.call(func() error { return k.Write(list, k.isCurrent) }, func() {
		k.missedWrite = true
		k.removed = slices.Compact(slices.Sorted(slices.Values(slices.Concat(k.removed, list.RemovedFingerprints))))
	})
}

// PresentFingerprints returns those of the fingerprints whose keys are in the file.
func (k *Keeper) PresentFingerprints(fingerprints []string) ([]string, error) {
	var found []string
	err := k.call(func() (err error) {
		found, err = k.Read(fingerprints)
		return err
	}, func() {})
	if err != nil {
		return nil, err
	}
	return found, nil
}

// call returns the result of access(), or else calls onMissed() with k.mu held.
func (k *Keeper) call(access func() error, onMissed func()) error {
	k.callMu.Lock()
	defer k.callMu.Unlock()

	k.mu.Lock()
	if k.stalled {
		defer k.mu.Unlock()
		onMissed()
		return ErrUnresponsive
	}
	k.mu.Unlock()

	result := make(chan error)
	abandoned := make(chan struct{})
	go func() { // this goroutine ends when the share responds, or with the process
		select {
		case result <- access():
		case <-abandoned:
			k.catchUp()
		}
	}()

	select {
	case err := <-result:
		return err
	case <-time.After(responseTimeout):
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	k.stalled = true
	onMissed()
	close(abandoned)
	return ErrUnresponsive
}

// isCurrent reports whether the write in progress may still replace the file.
func (k *Keeper) isCurrent() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return !k.missedWrite
}

// catchUp ends a stall. Its writes have no timeout, so they also succeed on a disk that is always slow.
func (k *Keeper) catchUp() {
	var err error
	hadMissed := false

	k.mu.Lock()
	for k.missedWrite {
		hadMissed = true
		k.missedWrite = false
		removed := k.removed
		k.mu.Unlock()

		var list signerfile.TeamList
		if list, err = k.NewestList(removed); err == nil {
			err = k.Write(list, k.isCurrent)
		}
		k.mu.Lock()
	}
	k.stalled = false
	k.removed = nil
	k.mu.Unlock()

	if hadMissed {
		k.OnCaughtUp(err)
	}
}
