package teamlist

import (
	"errors"
	"maps"
	"slices"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
)

// InForce is the list that is in force for one party, with the lists before it and the additions that count. It does not
// change. A party stores it as the text of InitialUpdate, and opens it again with Load.
type InForce struct {
	Head  *SignedList
	Keys  []Key // those of the list, and then the added ones
	Added []AcceptedAddition
	// InvalidatedKeys has the fingerprints of the keys whose addition a limited key has signed. Older agents have counted them.
	InvalidatedKeys []string
	chain           *Chain // it ends with Head; its history has all lists, also those whose text it lacks
}

// InForceAt returns what is in force under one list of the chain, and an error or nil for each of the additions.
func (c *Chain) InForceAt(head *SignedList, files []File) (*InForce, []error) {
	lists := c.listsUpTo(head.Digest)
	lists[c.first.Digest] = c.first
	own := &Chain{first: c.first, lists: map[Digest]*SignedList{}, admins: map[string]bool{}, history: c.history.withLists(lists)}
	for _, s := range lists {
		own.put(s)
	}
	a := additionFilter{first: c.first, history: own.history, keys: head.Keys()}
	failures := a.applyFiles(files)
	return &InForce{Head: head, Keys: a.keys, Added: a.accepted, InvalidatedKeys: a.invalidatedKeys, chain: own}, failures
}

// The reasons for which a party refuses an Update.
var (
	ErrOtherTeam = errors.New("it belongs to another team")
	ErrFork      = errors.New("it is on a different branch of the team's forked member list")
	ErrGap       = errors.New("an earlier member list that it depends on is missing or invalid")
)

// FromFirstUpdate returns what a party holds after its first update, which must have all lists or their history. The caller must
// have a reason to trust the update.
func FromFirstUpdate(u Update) (*InForce, error) {
	c, err := chainOf(u)
	if err != nil {
		return nil, err
	}
	head := c.List(u.Head)
	if head == nil {
		return nil, ErrGap
	}
	return c.keysInForceAt(head, u.Additions), nil
}

// chainOf returns the lists of an update that the caller trusts.
func chainOf(u Update) (*Chain, error) {
	i := slices.IndexFunc(u.Lists, func(f File) bool { return f.Digest() == u.First })
	if i < 0 {
		return nil, ErrGap
	}
	c, err := NewChain(u.Lists[i])
	if err != nil {
		return nil, err
	}
	c.history = u.History
	c.Add(u.Lists) // a list that is not valid shows as a gap
	return c, nil
}

// keysInForceAt is InForceAt for a party that has no use for the keys of computers.
func (c *Chain) keysInForceAt(head *SignedList, files []File) *InForce {
	h, _ := c.InForceAt(head, files)
	h.Added = slices.DeleteFunc(h.Added, func(a AcceptedAddition) bool { return a.Kind != KindKey })
	return h
}

// Apply returns what the party holds after an update from anybody (invariant 2). An update that ends with an earlier list
// is no error: only its additions count. HasList(u.Head) and Head tell the two apart. Additions that do not count are dropped.
// "staged" has the lists that steps have brought, and can be nil.
func (h *InForce) Apply(u Update, staged *StagedLists) (*InForce, error) {
	if u.First != h.Head.TeamDigest() {
		return nil, ErrOtherTeam
	}

	additions := slices.Concat(h.keyFiles(), u.Additions)
	if h.HasList(u.Head) {
		return h.chain.keysInForceAt(h.Head, additions), nil
	}

	c, err := h.chain.advance(h.Head, u.Head, u.Lists)
	if errors.Is(err, ErrGap) && staged.follows(h) {
		if further, stagedErr := staged.chain.advance(staged.reached, u.Head, u.Lists); stagedErr == nil {
			c, err = further, nil
		}
	}

	if _, isAncestor := u.History.Lists[h.Head.Digest]; errors.Is(err, ErrGap) && len(u.History.Lists) > 0 && !isAncestor {
		return nil, ErrFork // the history proves nothing, so it only chooses the refusal
	}
	if err != nil {
		return nil, err
	}

	return c.keysInForceAt(c.List(u.Head), additions), nil
}

// advance returns the chain with further lists, if the list "to" then is "from" or follows it.
func (c *Chain) advance(from *SignedList, to Digest, files []File) (*Chain, error) {
	c = c.withFiles(files)
	switch {
	case c.List(to) == nil:
		return nil, ErrGap
	case !c.Follows(to, from.Digest):
		return nil, ErrFork
	}
	return c, nil
}

// AtList returns what is in force under one of h.Lists, with only these additions.
func (h *InForce) AtList(head *SignedList, additions []File) *InForce {
	withoutHistory := &Chain{first: h.chain.first, lists: h.chain.lists} // the history also has the later lists
	return withoutHistory.keysInForceAt(head, additions)
}

// HasList reports whether a list is the one in force, or one before it.
func (h *InForce) HasList(d Digest) bool {
	_, known := h.chain.history.Lists[d]
	return known
}

// List returns the list in force or one before it, or nil. Only a computer has the text of each list.
func (h *InForce) List(d Digest) *SignedList { return h.chain.List(d) }

// Lists returns the lists up to the one in force whose text the party has, each after those that it follows.
func (h *InForce) Lists() []*SignedList { return h.chain.All() }

// SignersSince returns the fingerprints of the keys that have signed the lists that "before" lacks.
func (h *InForce) SignersSince(before *InForce) []string {
	signers := map[string]bool{}
	for d, past := range h.chain.history.Lists {
		if !before.HasList(d) {
			signers[past.Signer] = true
		}
	}
	return slices.Sorted(maps.Keys(signers))
}

func (h *InForce) keyFiles() (files []File) {
	for _, a := range h.Added {
		if a.Kind == KindKey && a.File != nil {
			files = append(files, a.File)
		}
	}
	return files
}

// UpdateSince returns what a party lacks that holds the list "known". For "" and for an unknown list, that is everything.
func (h *InForce) UpdateSince(known Digest) Update {
	if !h.HasList(known) && len(h.chain.lists) < len(h.chain.history.Lists) {
		return h.PinnedUpdate(MaxUpdate)
	}
	lists := h.chain.filesWithParents(h.chain.Between(known, h.Head.Digest), known)
	return Update{First: h.Head.TeamDigest(), Head: h.Head.Digest, Lists: lists, Additions: h.keyFiles()}
}

// PinnedUpdate returns the update from which a party starts at the list in force (invariant 5). It has the history, the first
// list, the list in force, and as many of the lists before that one as fit into "budget" bytes.
func (h *InForce) PinnedUpdate(budget int) Update {
	lists := h.Lists()
	start := len(lists) - 1
	for ; start > 0 && lists[start-1].File.sizeInUpdate() <= budget; start-- {
		budget -= lists[start-1].File.sizeInUpdate()
	}
	u := Update{First: h.Head.TeamDigest(), Head: h.Head.Digest, History: h.chain.history, Additions: h.keyFiles()}
	u.Lists = []File{h.chain.first.File}
	for _, s := range lists[max(start, 1):] {
		u.Lists = append(u.Lists, s.File)
	}
	return u
}

// recentListBytes is how many bytes of earlier lists a party keeps of a long chain. fleet team merge can fetch these.
const recentListBytes = 256 << 10

// FitsOneText reports whether all lists fit into a text that every program reads.
func (h *InForce) FitsOneText() bool {
	const flagLines = 64 // bytes
	return h.UpdateSince("").Size()+len(h.flatList().Format())+flagLines <= signerfile.MaxSize
}

// InitialUpdate returns the update for a party that may hold no list: all lists if they fit into one text, or else the pin.
func (h *InForce) InitialUpdate() Update {
	if h.FitsOneText() {
		return h.UpdateSince("")
	}
	return h.PinnedUpdate(recentListBytes)
}

// Signers returns the keys that count, with their rights.
func (h *InForce) Signers() []wire.Signer {
	signers := make([]wire.Signer, len(h.Keys))
	for i, key := range h.Keys {
		signers[i] = key.Signer
	}
	return signers
}

// FlatList returns the list for programs that know no chain, with an update for those that do.
func (h *InForce) FlatList(u Update) signerfile.TeamList {
	list := h.flatList()
	list.Chain = u.Format()
	return list
}

func (h *InForce) flatList() signerfile.TeamList {
	list := signerfile.TeamList{Team: h.Head.Team, Number: h.Head.Number, ReaddedKeys: h.Head.Returned, Keys: h.Signers()}
	for _, f := range h.Head.Former {
		list.RemovedKeys = append(list.RemovedKeys, f.Fingerprint)
	}
	return list
}
