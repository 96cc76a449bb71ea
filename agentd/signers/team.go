package signers

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/agentd/reserve"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/filelock"
)

// teamLockTimeout is how long a sync waits for another one.
const teamLockTimeout = time.Minute

// TeamListChange is what a team's list asks of a machine.
type TeamListChange struct {
	// TeamList is derived from the chain, if there is one. Its former keys then include all keys that no longer count.
	signerfile.TeamList
	keptAuthorizedKeys []string
}

// AuthorizedKeysList returns the list for authorized_keys, where an administrator can keep a former key.
func (c TeamListChange) AuthorizedKeysList() signerfile.TeamList {
	list := c.TeamList
	list.RemovedFingerprints = slices.DeleteFunc(slices.Clone(list.RemovedFingerprints),
		func(f string) bool { return slices.Contains(c.keptAuthorizedKeys, f) })
	return list
}

func teamListChangeOf(data string, before *teamlist.Membership, got teamlist.SyncResult) TeamListChange {
	c := TeamListChange{TeamList: got.TeamList}
	if got.Membership != nil {
		c.keptAuthorizedKeys = got.Membership.CurrentList.KeptOutsideKeys
	}
	if before == nil {
		return c
	}

	for _, key := range before.Keys {
		if !hasKey(c.Signers, key.Fingerprint) && !slices.Contains(c.RemovedFingerprints, key.Fingerprint) {
			c.RemovedFingerprints = append(c.RemovedFingerprints, key.Fingerprint)
		}
	}

	have, _ := ListReadable(data) // SyncWithTeamList reports the error
	for _, fingerprint := range before.RejectedLimitedAdditions {
		if !hasKey(c.Signers, fingerprint) && !hasFullSigner(have, fingerprint) {
			c.RemovedFingerprints = append(c.RemovedFingerprints, fingerprint)
		}
	}

	return c
}

// AcceptTeamList runs change() if the machine accepts a list that a full signer has sent (R46, R49). "number" is that
// of the order, or LocalChangeNumber. For a step, it only stores the lists.
//
// A later list can arrive while the order waits, because each order brings its lists at once. The change then gets the list that
// the machine holds. An earlier list is refused only if its sender could have known the later one.
func AcceptTeamList(ctx context.Context, data string, sent signerfile.TeamList, number ChangeNumber, change func(TeamListChange) error) error {
	unlock, err := lockTeam(ctx, data)
	if err != nil {
		return err
	}
	defer unlock()

	before := ReadTeamChain(data)
	last := readLastSeenLists(data)[sent.TeamID]
	got, err := teamlist.VerifyReceivedList(before, readStagedLists(data), last, sent)
	if errors.Is(err, signerfile.ErrOlderList) && before != nil && chainStoredAfter(data, number) {
		inForce := before.TeamListWithUpdate(before.UpdateSince(before.CurrentList.Digest))
		inForce.SyncAuthorizedKeys = sent.SyncAuthorizedKeys
		got, err = teamlist.VerifyReceivedList(before, nil, last, inForce)
	}
	if err != nil {
		return fmt.Errorf("the machine rejected the member list because %w", err)
	}

	if got.OnlyStaged {
		return storeStaged(data, got.Staged)
	}

	unrecorded := recordLastSeenList(data, got.TeamList) // the keys change even without the record
	return errors.Join(change(teamListChangeOf(data, before, got)), unrecorded, storeChain(data, before, got.Membership))
}

// lockTeam keeps apart two orders that arrive together.
func lockTeam(ctx context.Context, data string) (unlock func() error, err error) {
	var lock *os.File
	err = reserve.RetryFreeingSlots(data, func() (err error) {
		lock, err = os.OpenFile(filepath.Join(data, agentpath.TeamListNumberFile+".lock"), os.O_RDWR|os.O_CREATE, 0o600)
		return err
	})
	if err != nil {
		return nil, err
	}

	if err := filelock.WaitLock(ctx, lock, teamLockTimeout, 50*time.Millisecond); err != nil {
		lock.Close()
		return nil, fmt.Errorf("cannot lock the signers: %w", err)
	}

	return lock.Close, nil
}

// readLastSeenLists returns the record of each team, by its ID. A damaged file counts as empty, because it must not prevent a
// removal. The record of removals still refuses a delayed order.
func readLastSeenLists(data string) (records map[string]signerfile.LastSeenList) {
	if durable.ReadJSON(filepath.Join(data, agentpath.TeamListNumberFile), &records) != nil || records == nil {
		return map[string]signerfile.LastSeenList{}
	}
	return records
}

func recordLastSeenList(data string, list signerfile.TeamList) error {
	records := readLastSeenLists(data)
	records[list.TeamID] = list.AsLastSeen()
	path := filepath.Join(data, agentpath.TeamListNumberFile)
	text, err := durable.MarshalUpdate(path, records)
	if err != nil {
		return err
	}
	return reserve.WriteFile(path, text)
}

// SyncWithTeamList gives the team's keys their rights, and removes its former keys. With "exact", it removes all other keys too.
//
// It adds before it removes, and removes nothing unless a full signer remains. A key that cannot be added does not
// prevent a removal.
func SyncWithTeamList(data string, list signerfile.TeamList, exact bool, number ChangeNumber) (added, removed []wire.Signer, err error) {
	have, err := List(data)
	if err != nil {
		return nil, nil, err
	}

	var failures []error
	for _, key := range list.Signers {
		if was, found := signerfile.Find(have, key.Fingerprint); found && was.SameRights(key) {
			continue
		}
		changed, err := AddOrUpdate(data, []wire.Signer{key}, number)
		added = append(added, changed...)
		failures = append(failures, err)
	}

	if have, err = List(data); err != nil {
		return added, nil, err
	}

	unwanted := slices.Clone(list.RemovedFingerprints) // the removal is recorded also for a key that the machine does not have yet
	fullRemains := false
	for _, s := range have {
		switch {
		case slices.Contains(list.RemovedFingerprints, s.Fingerprint):
			removed = append(removed, s)
		case exact && !hasKey(list.Signers, s.Fingerprint):
			removed = append(removed, s)
			unwanted = append(unwanted, s.Fingerprint)
		case s.Kind() == wire.SignerFull:
			fullRemains = true
		}
	}

	if !fullRemains {
		return added, nil, errors.Join(append(failures, errors.New("cannot remove keys: no signer with full access would remain"))...)
	}
	if len(unwanted) == 0 {
		return added, nil, errors.Join(failures...)
	}
	if _, err := Remove(data, unwanted, number.justBefore()); err != nil {
		return added, nil, err
	}

	return added, removed, errors.Join(failures...)
}
