package signers

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"fleet.example/fleet/agentd/reserve"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
)

// A change writes the record of the list's number, then the signers, and then the chain. After a crash, the machine
// therefore refuses an earlier list, confirms none that it has not applied, and still knows which keys must go.

// ReadTeamChain returns the team's lists that the machine holds, or nil. A damaged file counts as none, so that a full signer
// can replace it.
func ReadTeamChain(data string) *teamlist.Membership {
	text, err := durable.ReadPrivate(filepath.Join(data, agentpath.TeamChainFile), teamlist.MaxUpdate)
	if err != nil {
		return nil
	}
	inForce, _ := teamlist.LoadMembership(text)
	return inForce
}

// chainStoredAfter reports whether the machine has stored its lists after the order with this number was signed.
func chainStoredAfter(data string, number ChangeNumber) bool {
	info, err := os.Stat(filepath.Join(data, agentpath.TeamChainFile))
	return err == nil && ChangeNumber(info.ModTime().UnixMilli()) > number
}

// readStagedLists returns the lists that steps have brought, or nil.
func readStagedLists(data string) *teamlist.StagedLists {
	text, _ := durable.ReadPrivate(filepath.Join(data, agentpath.StagedTeamListsFile), teamlist.MaxUpdate) // the steps can be repeated
	return teamlist.LoadStaged(text)
}

// storeStaged does nothing if "staged" is nil.
func storeStaged(data string, staged *teamlist.StagedLists) error {
	if staged == nil {
		return nil
	}
	if err := reserve.WriteFile(filepath.Join(data, agentpath.StagedTeamListsFile), staged.Format()); err != nil {
		return fmt.Errorf("cannot store the team's member lists: %w", err)
	}
	return nil
}

// stageListUpdate verifies and stores the lists of a step. A step that does not continue the machine's lists changes nothing, and
// the order after the last step is then refused.
func stageListUpdate(ctx context.Context, data string, step teamlist.Update) error {
	unlock, err := lockTeam(ctx, data)
	if err != nil {
		return err
	}
	defer unlock()
	inForce := ReadTeamChain(data)
	if inForce == nil {
		return nil
	}
	staged, _ := inForce.StageStep(step, readStagedLists(data))
	return storeStaged(data, staged)
}

// storeChain deletes the file if "inForce" is nil. A new list ends the staged ones.
func storeChain(data string, before, inForce *teamlist.Membership) (err error) {
	file := filepath.Join(data, agentpath.TeamChainFile)
	if inForce != nil {
		err = reserve.WriteFile(file, inForce.InitialUpdate().Format())
	} else if err = os.Remove(file); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("cannot store the team's member lists: %w", err)
	}

	if before != nil && inForce != nil && before.CurrentList.Digest != inForce.CurrentList.Digest {
		os.Remove(filepath.Join(data, agentpath.StagedTeamListsFile)) // a file that stays grants nothing
	}

	return nil
}

// TeamListDelivery is the update that has come with an order.
type TeamListDelivery struct {
	teamlist.Update
	// IsFromFullSigner reports whether a full signer of the machine has signed the order.
	IsFromFullSigner func() bool
	// UpdateAuthorizedKeys changes authorized_keys.
	UpdateAuthorizedKeys func(signerfile.TeamList) error
}

// ApplyDelivery applies what is new in a delivery, and reports whether there was anything (R49). The error is teamlist.ErrGap if
// the machine cannot reach the list that the order names. An earlier list, another side and another team change nothing.
//
// Unlike a sync, it leaves alone the keys whose rights the update does not change.
func ApplyDelivery(ctx context.Context, data string, d TeamListDelivery) (changed bool, err error) {
	if d.StepEndDigest != "" {
		return false, stageListUpdate(ctx, data, d.Update)
	}
	if _, got, err := d.membershipBeforeAndAfter(data); got == nil {
		return false, err // most orders bring nothing new, and must not wait for a sync
	}

	unlock, err := lockTeam(ctx, data)
	if err != nil {
		return false, err
	}
	defer unlock()

	before, got, err := d.membershipBeforeAndAfter(data)
	if got == nil {
		return false, err
	}

	have, err := List(data)
	if err != nil || !listAdminsStillTrusted(have, before, got.Membership) {
		return false, err
	}

	unrecorded := errors.Join(recordLastSeenList(data, got.TeamList), recordFutureDatedRemovals(data, got.Membership.CurrentList.FormerKeys))
	change := teamListChangeOf(data, before, *got)
	news := change.TeamList
	news.Signers = keysToGrant(have, before, got.Membership)
	if _, _, err := SyncWithTeamList(data, news, false, LocalChangeNumber); err != nil {
		return true, err
	}

	loginsErr := updateLogins(data, change.AuthorizedKeysList(), d.UpdateAuthorizedKeys)
	return true, errors.Join(loginsErr, unrecorded, storeChain(data, before, got.Membership))
}

// membershipBeforeAndAfter returns what the machine holds, and what it would hold. The latter is nil if the delivery
// changes nothing.
func (d TeamListDelivery) membershipBeforeAndAfter(data string) (before *teamlist.Membership, got *teamlist.SyncResult, err error) {
	records := readLastSeenLists(data)
	var next *teamlist.Membership
	switch before = ReadTeamChain(data); {
	case before != nil:
		next, err = before.WithUpdate(d.Update, readStagedLists(data))
	case len(records) > 0 && d.IsFromFullSigner():
		next, _ = teamlist.FromTrustedUpdate(d.Update) // without its first list, the chain may be another team's
	}
	if errors.Is(err, teamlist.ErrGap) {
		return nil, nil, err
	}

	if next == nil {
		return nil, nil, nil
	}

	list := next.TeamListWithUpdate(next.UpdateSince(next.CurrentList.Digest))
	last, inTeam := records[list.TeamID]
	if before == nil {
		// An order never brings a machine into a team. It only follows the team's upgrade, or repairs a lost file.
		if !inTeam || list.CheckNotOlderThan(last) != nil {
			return nil, nil, nil
		}
	} else if last.VersionNumber > list.Version ||
		(next.CurrentList.Digest == before.CurrentList.Digest && slices.EqualFunc(before.Keys, next.Keys, sameKeyAndRights)) {
		return nil, nil, nil
	}

	return before, &teamlist.SyncResult{Membership: next, TeamList: list}, nil
}

func sameKeyAndRights(a, b teamlist.Key) bool {
	return a.Fingerprint == b.Fingerprint && a.SameRights(b.Signer)
}

func hasFullSigner(keys []wire.Signer, fingerprint string) bool {
	key, found := signerfile.Find(keys, fingerprint)
	return found && key.Kind() == wire.SignerFull
}

// listAdminsStillTrusted returns false if a new list comes from an administrator whom somebody has taken off this machine. That
// administrator must not come back with a list of her own.
func listAdminsStillTrusted(have []wire.Signer, before, next *teamlist.Membership) bool {
	if before == nil || hasFullSigner(have, next.CurrentList.SignerFingerprint) {
		return true
	}
	return !slices.ContainsFunc(next.ListSignersSince(before), func(signer string) bool {
		was, known := teamlist.FindKey(before.Keys, signer)
		return known && was.Kind() == wire.SignerFull && !hasFullSigner(have, signer)
	})
}

// keysToGrant returns the keys that are new or have other rights. It leaves out a key that the machine lacks, if the key
// that has added it was taken off this machine or narrowed there.
func keysToGrant(have []wire.Signer, before, next *teamlist.Membership) (keys []wire.Signer) {
	for _, key := range next.Keys {
		if before != nil && slices.ContainsFunc(before.Keys, func(was teamlist.Key) bool { return sameKeyAndRights(was, key) }) {
			continue
		}
		origin, found := signerfile.Find(slices.Concat(keys, have), key.AddedWith)
		originIsTrusted := found && origin.SameRights(key.Signer)
		if key.AddedWith == "" || originIsTrusted {
			keys = append(keys, key.Signer)
		}
	}
	return keys
}
