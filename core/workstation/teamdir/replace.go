package teamdir

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

// ListReplaceResult reports what happened to the entries signed by the keys that a new member list removed or limited.
type ListReplaceResult struct {
	AdoptedMachines  []Machine // the writer adopted these, so they stay valid
	UnlinkedMachines []Machine // these have lost their link and their pins
	// SettingsSignerRevoked is true if one of those keys had signed the team's settings.
	SettingsSignerRevoked bool
	// NewListDigest is the digest of the new list, in a team with a chain.
	NewListDigest teamlist.Digest
}

// ErrRevokesOwnKey means that a new member list would remove or limit the key that is signing it.
var ErrRevokesOwnKey = errors.New("you cannot remove or limit the key that you sign with")

// ErrInvalidList wraps the reason why a proposed member list is invalid.
var ErrInvalidList = errors.New("cannot change the member list")

// ReplaceList writes the next member list.
//
// Entries signed by a removed key would become invalid, so the writer adopts them. If "trust" is false, it discards the
// SSH links and pins that the key signed. It always keeps the machines' encryption keys, which are needed to send those
// machines the new list.
//
// The list is written last. No workstation accepts the other new files until it exists, so an interrupted call is safe
// to repeat.
func (w Writer) ReplaceList(roster teamlist.Roster, trust bool) (ListReplaceResult, error) {
	return w.writeSuccessorList(roster, trust, w.Accepted.Chain.listsInForce.CurrentList)
}

// PreviewMerge returns the newest member list on each branch of a fork, and the members that merging them would produce.
func (a *AcceptedState) PreviewMerge(now time.Time) (sides []*teamlist.SignedList, roster teamlist.Roster) {
	sides = a.Chain.listChain.Heads()
	head := a.Chain.listsInForce.CurrentList
	if others := dropRevokedBranches(a.Chain.listChain, head, sides); len(others) > 1 { // ignore branches by removed keys, which would block the merge
		sides = others
	}
	return sides, a.Chain.listChain.MergeFork(head, sides, now)
}

// WriteMergedList writes the member list that merges the branches of a fork.
func (w Writer) WriteMergedList(sides []*teamlist.SignedList, roster teamlist.Roster) (ListReplaceResult, error) {
	return w.writeSuccessorList(roster, true, sides...)
}

func (w Writer) writeSuccessorList(roster teamlist.Roster, trust bool, previous ...*teamlist.SignedList) (replaced ListReplaceResult, err error) {
	was := w.Accepted.Chain
	dir := w.Accepted.View.Dir
	if err := w.checkRosterKeepsSigner(&roster); err != nil {
		return replaced, err
	}

	last := was.listsInForce.CurrentList
	list := teamlist.List{TeamAgeKey: last.TeamAgeKey, DirectoryCarrier: last.DirectoryCarrier, DirectoryAgeKey: last.DirectoryAgeKey, Roster: roster}
	for _, side := range previous {
		list.DirectoryCarrier = cmp.Or(list.DirectoryCarrier, side.DirectoryCarrier)
	}

	var keys listKeys
	if len(previous) > 1 || revokesFullKey(was.listsInForce, &roster) {
		if keys, err = generateListKeys(&list); err != nil {
			return replaced, err
		}
	}

	head, err := teamlist.SignList(list, w.SigningKey, previous...)
	if err != nil {
		return replaced, err
	}

	if err := errors.Join(was.listChain.VerifyAndAdd([]teamlist.SignedFile{head.File})...); err != nil {
		return replaced, err
	}

	r := &dirReader{
		dir:           dir,
		previousState: w.Accepted,
		nextState: &AcceptedState{Chain: &AcceptedChain{SignedFilesByPath: map[string]teamlist.SignedFile{}, listChain: was.listChain},
			LostFiles: map[string]bool{}},
	}

	r.readAdditionsIntoPeople(head)
	adoption, replaced := w.planAdoption(r, trust)
	replaced.NewListDigest = head.Digest
	if len(adoption.AdoptsDigests) > 0 {
		adoption.Header = Header{Kind: kindChange, TeamID: string(head.FirstListDigest()), ListNumber: head.VersionNumber, SequenceNumber: 1}
		if err := w.writeChange(adoption); err != nil {
			return replaced, err
		}
	}

	if err := w.dirWriter().writeSealedListKeys(keys, append(r.nextState.View.WorkstationAgeKeys(), w.WorkstationAgeKey)); err != nil {
		return replaced, err
	}

	return replaced, w.dirWriter().writeList(head)
}

func (w Writer) checkRosterKeepsSigner(roster *teamlist.Roster) error {
	if err := roster.Check(); err != nil {
		return fmt.Errorf("%w: %w", ErrInvalidList, err)
	}
	public, err := w.SigningKey.PublicKey()
	if err != nil {
		return err
	}
	if own, _ := teamlist.FindKey(roster.Keys(), ssh.FingerprintSHA256(public)); own.PublicKey == "" || own.Kind() != wire.SignerFull {
		return ErrRevokesOwnKey
	}
	return nil
}

// revokesFullKey reports whether the next member list removes or limits a key whose holder may know the team key. If so,
// the team needs a new team key. Every newly removed key counts, even one that this workstation has never seen, because
// a member may have added it as a full key.
func revokesFullKey(was *teamlist.Membership, next *teamlist.Roster) bool {
	keys := next.Keys()
	for _, key := range was.CurrentList.Keys() {
		now, stays := teamlist.FindKey(keys, key.Fingerprint)
		staysFull := stays && now.Kind() == wire.SignerFull
		if key.Kind() == wire.SignerFull && !staysFull {
			return true
		}
	}
	return slices.ContainsFunc(next.FormerKeys, func(f teamlist.FormerKey) bool { return !was.CurrentList.IsFormerKey(f.Fingerprint) })
}

// planAdoption returns a change that adopts the entries whose signers lose their authority under the new member list.
// "next" is a reader that has loaded that list.
func (w Writer) planAdoption(next *dirReader, trust bool) (c change, replaced ListReplaceResult) {
	head := next.nextState.Chain.listsInForce.CurrentList
	adopted := map[string]bool{}
	dropped := map[string]bool{}
	for p, winner := range w.Accepted.Chain.latestChangeByPart {
		signerMayStillSign := winner.authorizedBy == winner.Signer && next.isCurrentFullKey(winner.authorizedBy) && !winner.Value.needsAdmin()
		stays := head.IsAdmin(winner.authorizedBy) || signerMayStillSign
		if stays || winner.signerUnauthorized {
			continue
		}

		c.AdoptsDigests = append(c.AdoptsDigests, winner.Digest)
		switch m := w.Accepted.Machines[p.subject].Value; {
		case p.partName == partImage, p.partName == partRetired: // keep images: devices may already be shipped with them, and each still needs approval to join
		case p.partName == partDistrusted, p.partName == partInvitation:
		case p.subject == "":
			replaced.SettingsSignerRevoked = true
		case !trust && p.partName == partLink && m.Link != nil && !next.isCurrentFullKey(winner.Signer):
			dropped[m.ID] = true
		case !m.Deleted:
			adopted[m.ID] = true
		}
	}

	slices.Sort(c.AdoptsDigests)
	c.AdoptsDigests = slices.Compact(c.AdoptsDigests)
	for _, id := range slices.Sorted(maps.Keys(adopted)) {
		replaced.AdoptedMachines = append(replaced.AdoptedMachines, w.Accepted.Machines[id].Value)
	}

	for _, id := range slices.Sorted(maps.Keys(dropped)) {
		replaced.UnlinkedMachines = append(replaced.UnlinkedMachines, w.Accepted.Machines[id].Value)
		c.Machines = append(c.Machines, machineChange{ChangedParts: []string{partLink}, ID: id})
	}

	return c, replaced
}
