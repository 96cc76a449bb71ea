package teamlist

import (
	"errors"
	"maps"
	"slices"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
)

// Membership is the list that is in force for one party, with the lists before it and the additions that count. It does not
// change. A party stores it as the text of InitialUpdate, and opens it again with LoadMembership.
type Membership struct {
	CurrentList       *SignedList
	Keys              []Key // those of the list, and then the added ones
	AcceptedAdditions []AcceptedAddition
	// RejectedLimitedAdditions has the fingerprints of the keys whose addition a limited key has signed. Older agents have
	// counted them.
	RejectedLimitedAdditions []string
	chain                    *Chain // it ends with CurrentList; its history has all lists, also those whose text it lacks
}

// MembershipAt returns what is in force under one list of the chain, and an error or nil for each of the additions.
func (c *Chain) MembershipAt(head *SignedList, files []SignedFile) (*Membership, []error) {
	lists := c.listAndAncestors(head.Digest)
	lists[c.firstList.Digest] = c.firstList
	own := &Chain{firstList: c.firstList, lists: map[Digest]*SignedList{}, everAdmins: map[string]bool{}, history: c.history.withLists(lists)}
	for _, s := range lists {
		own.insertUnchecked(s)
	}
	a := additionFilter{firstList: c.firstList, history: own.history, validKeys: head.Keys()}
	failures := a.acceptSignedAdditions(files)
	return &Membership{CurrentList: head, Keys: a.validKeys, AcceptedAdditions: a.accepted,
		RejectedLimitedAdditions: a.rejectedLimitedAdditions, chain: own}, failures
}

// The reasons for which a party refuses an Update.
var (
	ErrOtherTeam = errors.New("it belongs to another team")
	ErrFork      = errors.New("it is on a different branch of the team's forked member list")
	ErrGap       = errors.New("an earlier member list that it depends on is missing or invalid")
)

// FromTrustedUpdate returns what a party holds after its first update, which must have all lists or their history. The caller must
// have a reason to trust the update.
func FromTrustedUpdate(u Update) (*Membership, error) {
	c, err := chainFromUpdate(u)
	if err != nil {
		return nil, err
	}
	head := c.List(u.HeadDigest)
	if head == nil {
		return nil, ErrGap
	}
	return c.sshKeyMembershipAt(head, u.Additions), nil
}

// chainFromUpdate returns the lists of an update that the caller trusts.
func chainFromUpdate(u Update) (*Chain, error) {
	i := slices.IndexFunc(u.Lists, func(f SignedFile) bool { return f.TextDigest() == u.FirstListDigest })
	if i < 0 {
		return nil, ErrGap
	}
	c, err := NewChain(u.Lists[i])
	if err != nil {
		return nil, err
	}
	c.history = u.History
	c.VerifyAndAdd(u.Lists) // a list that is not valid shows as a gap
	return c, nil
}

// sshKeyMembershipAt is MembershipAt for a party that has no use for the keys of computers.
func (c *Chain) sshKeyMembershipAt(head *SignedList, files []SignedFile) *Membership {
	h, _ := c.MembershipAt(head, files)
	h.AcceptedAdditions = slices.DeleteFunc(h.AcceptedAdditions, func(a AcceptedAddition) bool { return a.Kind != KindKey })
	return h
}

// WithUpdate returns what the party holds after an update from anybody (invariant 2). An update that ends with an earlier list
// is no error: only its additions count. IsCurrentOrAncestor(u.HeadDigest) and CurrentList tell the two apart. Additions
// that do not count are dropped. "staged" has the lists that steps have brought, and can be nil.
func (m *Membership) WithUpdate(u Update, staged *StagedLists) (*Membership, error) {
	if u.FirstListDigest != m.CurrentList.FirstListDigest() {
		return nil, ErrOtherTeam
	}

	additions := slices.Concat(m.addedSSHKeyFiles(), u.Additions)
	if m.IsCurrentOrAncestor(u.HeadDigest) {
		return m.chain.sshKeyMembershipAt(m.CurrentList, additions), nil
	}

	c, err := m.chain.extendedTo(m.CurrentList, u.HeadDigest, u.Lists)
	if errors.Is(err, ErrGap) && staged.continuesFrom(m) {
		if further, stagedErr := staged.chain.extendedTo(staged.furthestList, u.HeadDigest, u.Lists); stagedErr == nil {
			c, err = further, nil
		}
	}

	if _, isAncestor := u.History.Lists[m.CurrentList.Digest]; errors.Is(err, ErrGap) && len(u.History.Lists) > 0 && !isAncestor {
		return nil, ErrFork // the history proves nothing, so it only chooses the refusal
	}
	if err != nil {
		return nil, err
	}

	return c.sshKeyMembershipAt(c.List(u.HeadDigest), additions), nil
}

// extendedTo returns the chain with further lists, if the list "to" then is "from" or follows it.
func (c *Chain) extendedTo(from *SignedList, to Digest, files []SignedFile) (*Chain, error) {
	c = c.cloneAndAddValid(files)
	switch {
	case c.List(to) == nil:
		return nil, ErrGap
	case !c.IsSameOrDescendant(to, from.Digest):
		return nil, ErrFork
	}
	return c, nil
}

// AtList returns what is in force under one of m.Lists, with only these additions.
func (m *Membership) AtList(head *SignedList, additions []SignedFile) *Membership {
	withoutHistory := &Chain{firstList: m.chain.firstList, lists: m.chain.lists} // the history also has the later lists
	return withoutHistory.sshKeyMembershipAt(head, additions)
}

// IsCurrentOrAncestor reports whether a list is the one in force, or one before it.
func (m *Membership) IsCurrentOrAncestor(d Digest) bool {
	_, known := m.chain.history.Lists[d]
	return known
}

// List returns the list in force or one before it, or nil. Only a computer has the text of each list.
func (m *Membership) List(d Digest) *SignedList { return m.chain.List(d) }

// Lists returns the lists up to the one in force whose text the party has, each after those that it follows.
func (m *Membership) Lists() []*SignedList { return m.chain.All() }

// ListSignersSince returns the fingerprints of the keys that have signed the lists that "before" lacks.
func (m *Membership) ListSignersSince(before *Membership) []string {
	signers := map[string]bool{}
	for d, past := range m.chain.history.Lists {
		if !before.IsCurrentOrAncestor(d) {
			signers[past.SignerFingerprint] = true
		}
	}
	return slices.Sorted(maps.Keys(signers))
}

func (m *Membership) addedSSHKeyFiles() (files []SignedFile) {
	for _, a := range m.AcceptedAdditions {
		if a.Kind == KindKey && a.SignedFile != nil {
			files = append(files, a.SignedFile)
		}
	}
	return files
}

// UpdateSince returns what a party lacks that holds the list "known". For "" and for an unknown list, that is everything.
func (m *Membership) UpdateSince(known Digest) Update {
	if !m.IsCurrentOrAncestor(known) && len(m.chain.lists) < len(m.chain.history.Lists) {
		return m.SnapshotUpdate(MaxUpdate)
	}
	lists := m.chain.filesWithParents(m.chain.ListsSince(known, m.CurrentList.Digest), known)
	return Update{FirstListDigest: m.CurrentList.FirstListDigest(), HeadDigest: m.CurrentList.Digest, Lists: lists, Additions: m.addedSSHKeyFiles()}
}

// SnapshotUpdate returns the update from which a party starts at the list in force (invariant 5). It has the history, the first
// list, the list in force, and as many of the lists before that one as fit into "budget" bytes.
func (m *Membership) SnapshotUpdate(budget int) Update {
	lists := m.Lists()
	start := len(lists) - 1
	for ; start > 0 && lists[start-1].File.sizeInUpdate() <= budget; start-- {
		budget -= lists[start-1].File.sizeInUpdate()
	}
	u := Update{FirstListDigest: m.CurrentList.FirstListDigest(), HeadDigest: m.CurrentList.Digest, History: m.chain.history, Additions: m.addedSSHKeyFiles()}
	u.Lists = []SignedFile{m.chain.firstList.File}
	for _, s := range lists[max(start, 1):] {
		u.Lists = append(u.Lists, s.File)
	}
	return u
}

// recentListBytes is how many bytes of earlier lists a party keeps of a long chain. fleet team merge can fetch these.
const recentListBytes = 256 << 10

// ChainFitsSignerFile reports whether all lists fit into a text that every program reads.
func (m *Membership) ChainFitsSignerFile() bool {
	const flagLines = 64 // bytes
	return m.UpdateSince("").FormattedSizeBound()+len(m.teamListWithoutChain().Format())+flagLines <= signerfile.MaxSize
}

// InitialUpdate returns the update for a party that may hold no list: all lists if they fit into one text, or else the pin.
func (m *Membership) InitialUpdate() Update {
	if m.ChainFitsSignerFile() {
		return m.UpdateSince("")
	}
	return m.SnapshotUpdate(recentListBytes)
}

// Signers returns the keys that count, with their rights.
func (m *Membership) Signers() []wire.Signer {
	signers := make([]wire.Signer, len(m.Keys))
	for i, key := range m.Keys {
		signers[i] = key.Signer
	}
	return signers
}

// TeamListWithUpdate returns the list for programs that know no chain, with an update for those that do.
func (m *Membership) TeamListWithUpdate(u Update) signerfile.TeamList {
	list := m.teamListWithoutChain()
	list.ChainUpdateText = u.Format()
	return list
}

func (m *Membership) teamListWithoutChain() signerfile.TeamList {
	list := signerfile.TeamList{TeamID: m.CurrentList.TeamID, Version: m.CurrentList.VersionNumber,
		ReaddedFingerprints: m.CurrentList.ReturnedFingerprints, Signers: m.Signers()}
	for _, f := range m.CurrentList.FormerKeys {
		list.RemovedFingerprints = append(list.RemovedFingerprints, f.Fingerprint)
	}
	return list
}
