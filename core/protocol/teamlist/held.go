package teamlist

import (
	"errors"
	"maps"
	"slices"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
)

// Held is the list that is in force for one party, with the lists before it and the additions that count. It does not
// change. A party stores it as the text of Update(""), and opens it again with Begin.
type Held struct {
	Head  *Signed
	Keys  []Key // those of the list, and then the added ones
	Added []Added
	chain *Chain // it ends with Head
}

// Hold returns what is in force under one list of the chain, and an error or nil for each of the additions.
func (c *Chain) Hold(head *Signed, files []File) (*Held, []error) {
	a := additions{first: c.first, head: head, lists: c.upTo(head.Digest), keys: head.Keys()}
	failures := a.take(files)
	own := &Chain{first: c.first, lists: map[Digest]*Signed{}, admins: map[string]bool{}}
	for _, s := range a.lists {
		own.put(s)
	}
	return &Held{Head: head, Keys: a.keys, Added: a.added, chain: own}, failures
}

// The reasons for which a party refuses an Update.
var (
	ErrOtherTeam = errors.New("it belongs to another team")
	ErrFork      = errors.New("it is on another side of a fork of the team's lists")
	ErrGap       = errors.New("a list that leads to it is missing or not valid")
)

// Begin returns what a party holds after its first update, which must have all lists. The caller must have a reason to
// trust the update.
func Begin(u Update) (*Held, error) {
	i := slices.IndexFunc(u.Lists, func(f File) bool { return f.Digest() == u.First })
	if i < 0 {
		return nil, ErrGap
	}
	c, err := NewChain(u.Lists[i])
	if err != nil {
		return nil, err
	}
	first, _ := c.Hold(c.first, nil)
	return first.Apply(u)
}

// Apply returns what the party holds after an update from anybody (invariant 2). An update that ends with an earlier list
// is no error: only its additions count. Has(u.Head) and Head tell the two apart. Additions that do not count are dropped.
func (h *Held) Apply(u Update) (*Held, error) {
	if u.First != h.Head.Identity() {
		return nil, ErrOtherTeam
	}
	c := &Chain{first: h.chain.first, lists: maps.Clone(h.chain.lists), admins: maps.Clone(h.chain.admins)}
	c.Add(u.Lists) // a list that is not valid shows as a gap
	head := c.List(u.Head)
	switch {
	case head == nil:
		return nil, ErrGap
	case h.Has(u.Head):
		head = h.Head
	case !c.Follows(u.Head, h.Head.Digest):
		return nil, ErrFork
	}
	next, _ := c.Hold(head, slices.Concat(h.keyFiles(), u.Additions))
	next.Added = slices.DeleteFunc(next.Added, func(a Added) bool { return a.Kind != KindKey })
	return next, nil
}

// Has reports whether a list is the one in force, or one before it.
func (h *Held) Has(d Digest) bool { return h.chain.List(d) != nil }

// List returns the list in force or one before it, or nil.
func (h *Held) List(d Digest) *Signed { return h.chain.List(d) }

// Lists returns the lists up to the one in force, each after those that it follows.
func (h *Held) Lists() []*Signed { return h.chain.All() }

func (h *Held) keyFiles() (files []File) {
	for _, a := range h.Added {
		if a.Kind == KindKey && a.File != nil {
			files = append(files, a.File)
		}
	}
	return files
}

// Update returns what a party lacks that holds the list "known". For "" and for an unknown list, that is everything.
func (h *Held) Update(known Digest) Update {
	u := Update{First: h.Head.Identity(), Head: h.Head.Digest, Additions: h.keyFiles()}
	for _, s := range h.chain.Between(known, h.Head.Digest) {
		u.Lists = append(u.Lists, s.File)
	}
	return u
}

// Signers returns the keys that count, with their rights.
func (h *Held) Signers() []wire.Signer {
	signers := make([]wire.Signer, len(h.Keys))
	for i, key := range h.Keys {
		signers[i] = key.Signer
	}
	return signers
}

// Flat returns the list for programs that know no chain, with the update for those that do.
func (h *Held) Flat(known Digest) signerfile.TeamList {
	list := signerfile.TeamList{Team: h.Head.Team, Number: h.Head.Number, Returned: h.Head.Returned, Keys: h.Signers(), Chain: h.Update(known).Format()}
	for _, f := range h.Head.Former {
		list.Former = append(list.Former, f.Fingerprint)
	}
	return list
}
