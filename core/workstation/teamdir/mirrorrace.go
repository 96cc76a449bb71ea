package teamdir

import (
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/teamlist"
)

// ConcurrentListEdit describes two administrators changing the member list at the same time. Theirs reached the depot
// first, and Ours is still in this workstation's outbox.
type ConcurrentListEdit struct {
	Ours, Theirs *teamlist.SignedList
	// ContestedMembers names the members whom both changes affect. If there are any, fleet does not merge the two lists
	// automatically.
	ContestedMembers []string
	MergedRoster     teamlist.Roster
}

// FindConcurrentListEdit returns the ConcurrentListEdit if this workstation's newest member list is still in the outbox,
// and the depot has meanwhile accepted a different list that forks from it. Otherwise it returns nil.
func (m *Mirror) FindConcurrentListEdit(a *AcceptedState, now time.Time) *ConcurrentListEdit {
	chain := a.Chain.listChain
	ours := a.Chain.listsInForce.CurrentList
	theirs := chain.List(m.DepotListDigest())
	if !m.Outbox.HasList(ours) || theirs == nil ||
		chain.IsSameOrDescendant(ours.Digest, theirs.Digest) || chain.IsSameOrDescendant(theirs.Digest, ours.Digest) {
		return nil
	}

	race := &ConcurrentListEdit{Ours: ours, Theirs: theirs, ContestedMembers: chain.ContestedMembers(ours, theirs),
		MergedRoster: chain.MergeFork(ours, []*teamlist.SignedList{ours, theirs}, now)}
	if chain.IsForkByRemovedKeys(ours, theirs) && chain.CommonAncestor(ours, theirs).
		GrantsNoMoreThan(&theirs.Roster) { // a key that we removed wrote their list, and it revokes nothing, so merging is safe
		race.ContestedMembers = nil
	}

	return race
}

// AdoptRemovedKeyChanges adopts changes that a removed member uploaded just before the depot learned of the removal.
//
// For example, Ira adds a machine while this workstation's list that removes her is still in the outbox. Her change was
// legitimate, and may hold the only copy of that machine's encryption key. AdoptRemovedKeyChanges returns the names of the adopted
// files. It adopts nothing from a distrusted key.
func (m *Mirror) AdoptRemovedKeyChanges(w Writer) (adopted []string, _ error) {
	a := w.Accepted
	before := a.Chain.listsInForce.List(m.DepotListDigest())
	if before == nil || !m.Outbox.HasList(a.Chain.listsInForce.CurrentList) {
		return nil, nil
	}

	wasFull := fullKeyPredicate(&before.Roster)
	adoption := change{Header: w.nextHeader()}
	l := m.readLedger()
	for _, name := range slices.Sorted(slices.Values(l.LateFetchedFiles)) {
		f := m.readIfMatchesLedger(l, name)
		signer, _ := f.VerifySignature() // an unsigned file fails the wasFull check below
		_, isDistrusted := a.Chain.latestChangeByPart[partID{signer, partDistrusted}]
		sub := filepath.Dir(name)
		isMachineOrImage := sub == MachinesDir || sub == ImagesDir
		isByRemovedMember := wasFull(signer) && a.View.MemberList.IsFormerKey(signer)
		if !isMachineOrImage || !isByRemovedMember || isDistrusted {
			continue
		}

		var c change
		if decodeTOML(f.SignedText(), &c) == nil && c.ListNumber <= before.VersionNumber && !c.needsAdmin() {
			adoption.AdoptsDigests = append(adoption.AdoptsDigests, f.TextDigest())
			adopted = append(adopted, name)
		}
	}

	if len(adopted) == 0 {
		return nil, nil
	}

	return adopted, w.writeChange(adoption)
}
