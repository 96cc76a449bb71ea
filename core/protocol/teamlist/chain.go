package teamlist

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
)

// Chain is the verified lists of one team, with all their forks. Every list's previous lists are in it, or in its history.
type Chain struct {
	firstList  *SignedList
	lists      map[Digest]*SignedList
	everAdmins map[string]bool // of any list
	history    History         // empty unless the chain is that of a Membership; it does not change
}

// NewChain begins a chain with a team's first list. The caller must have a reason to trust the file.
func NewChain(first SignedFile) (*Chain, error) {
	s, err := VerifyAndParseList(first)
	switch {
	case err != nil:
		return nil, err
	case s.FirstDigest != "" || len(s.PreviousDigests) > 0:
		return nil, errors.New("it is not a team's first member list")
	case !s.IsAdmin(s.SignerFingerprint):
		return nil, errors.New("its signer is not one of its administrators")
	}

	c := &Chain{firstList: s, lists: map[Digest]*SignedList{}, everAdmins: map[string]bool{}}
	c.insertUnchecked(s)
	return c, nil
}

func (c *Chain) insertUnchecked(s *SignedList) {
	c.lists[s.Digest] = s
	for _, admin := range s.adminFingerprints {
		c.everAdmins[admin] = true
	}
}

// cloneAndAddValid returns a copy of the chain with the valid lists among the files.
func (c *Chain) cloneAndAddValid(files []SignedFile) *Chain {
	copied := &Chain{firstList: c.firstList, lists: maps.Clone(c.lists), everAdmins: maps.Clone(c.everAdmins), history: c.history}
	copied.VerifyAndAdd(files) // a list that is not valid shows as a gap
	return copied
}

// First returns the list whose digest is the team's identity.
func (c *Chain) First() *SignedList { return c.firstList }

// List returns the list with this digest, or nil.
func (c *Chain) List(d Digest) *SignedList { return c.lists[d] }

var errPreviousMissing = errors.New("the previous member list is missing")

// VerifyAndAdd takes up the files that are valid lists of the team, in any order. It returns an error or nil for each file.
func (c *Chain) VerifyAndAdd(files []SignedFile) []error { return c.verifyAndAdd(files, nil) }

// Subset returns the part of the chain that is in these files, or nil if they lack the first list. It does not verify known
// files again.
func (c *Chain) Subset(files []SignedFile) *Chain {
	for _, f := range files {
		if !bytes.Equal(f.SignedText(), c.firstList.File.SignedText()) {
			continue
		}
		if only, err := NewChain(f); err == nil {
			only.verifyAndAdd(files, c.lists)
			return only
		}
	}
	return nil
}

func (c *Chain) verifyAndAdd(files []SignedFile, verified map[Digest]*SignedList) []error {
	keys := keyParseCache{}
	failures := make([]error, len(files))
	signers := map[int]string{} // of the files that wait for another one
	opened := map[int]*SignedList{}

	digests := make([]Digest, len(files))
	for i, f := range files {
		digests[i] = f.TextDigest()
		if c.lists[digests[i]] != nil {
			continue
		}

		if s := verified[digests[i]]; s != nil && bytes.Equal(s.File, f) {
			signers[i] = s.SignerFingerprint
			opened[i] = s
			continue
		}

		var signer string
		if signer, failures[i] = f.VerifySignature(); failures[i] == nil {
			signers[i] = signer
		}
	}

	for before := -1; before != len(c.lists); {
		before = len(c.lists)
		for _, i := range slices.Sorted(maps.Keys(signers)) {
			_, known := c.history.Lists[digests[i]]
			if !known && !c.everAdmins[signers[i]] {
				failures[i] = fmt.Errorf("its signer %s is not authorized to sign it", signers[i])
				continue
			}

			if opened[i] == nil {
				opened[i], failures[i] = parseSignedList(files[i], signers[i], keys)
			}
			if opened[i] != nil {
				failures[i] = c.verifyAndInsert(opened[i])
			}
			if failures[i] != errPreviousMissing {
				delete(signers, i)
			}
		}
	}

	return failures
}

// verifyAndInsert adds a list if it follows lists of the chain (invariant 1), or if the history has its digest.
func (c *Chain) verifyAndInsert(s *SignedList) error {
	if s.FirstDigest != c.firstList.Digest || s.TeamID != c.firstList.TeamID || len(s.PreviousDigests) == 0 {
		return ErrOtherTeam
	}

	if _, known := c.history.Lists[s.Digest]; known {
		c.insertUnchecked(s)
		return nil
	}

	highest := int64(0)
	for _, d := range s.PreviousDigests {
		previous := c.lists[d]
		if previous == nil {
			return errPreviousMissing
		}
		if !previous.IsAdmin(s.SignerFingerprint) {
			return fmt.Errorf("its signer %s is not authorized to sign it", s.SignerFingerprint)
		}
		highest = max(highest, previous.VersionNumber)
	}

	if s.VersionNumber != highest+1 {
		return fmt.Errorf("it is numbered %d, but follows member list %d", s.VersionNumber, highest)
	}

	c.insertUnchecked(s)
	return nil
}

// listAndAncestors returns a list and all lists before it. It is empty if the chain lacks the list.
func (c *Chain) listAndAncestors(d Digest) map[Digest]*SignedList {
	found := map[Digest]*SignedList{}
	for next := []Digest{d}; len(next) > 0; next = next[1:] {
		if s := c.lists[next[0]]; s != nil && found[s.Digest] == nil {
			found[s.Digest] = s
			next = append(next, s.PreviousDigests...)
		}
	}
	return found
}

// sortedLists sorts lists so that parents come before their children.
func sortedLists(lists map[Digest]*SignedList) []*SignedList {
	return slices.SortedFunc(maps.Values(lists), func(a, b *SignedList) int {
		return cmp.Or(cmp.Compare(a.VersionNumber, b.VersionNumber), cmp.Compare(a.Digest, b.Digest))
	})
}

// All returns the lists, each after those that it follows.
func (c *Chain) All() []*SignedList { return sortedLists(c.lists) }

// IsSameOrDescendant reports whether "later" is the list "earlier", or a descendant of it.
func (c *Chain) IsSameOrDescendant(later, earlier Digest) bool {
	return c.listAndAncestors(later)[earlier] != nil
}

// ListsSince returns the lists up to "head" that a party with the list "known" lacks, oldest first. If "known" is not in the
// chain, it returns all lists up to "head".
func (c *Chain) ListsSince(known, head Digest) []*SignedList {
	lists := c.listAndAncestors(head)
	for d := range c.listAndAncestors(known) {
		delete(lists, d)
	}
	return sortedLists(lists)
}

// filesWithParents returns the files of sorted lists, preceded by the files of their parents other than "known". A party needs
// these parents, because it may have only the digest of the list at which a fork begins.
func (c *Chain) filesWithParents(lists []*SignedList, known Digest) (files []SignedFile) {
	has := map[Digest]bool{known: true}
	for _, s := range lists {
		for _, d := range s.PreviousDigests {
			if base := c.lists[d]; base != nil && !has[d] {
				files = append(files, base.File)
				has[d] = true
			}
		}
		files = append(files, s.File)
		has[s.Digest] = true
	}

	return files
}

// Heads returns the lists that no other list follows. Several of them are the sides of a fork.
func (c *Chain) Heads() []*SignedList {
	heads := maps.Clone(c.lists)
	for _, s := range c.lists {
		for _, d := range s.PreviousDigests {
			delete(heads, d)
		}
	}
	return sortedLists(heads)
}

// CommonAncestor returns the latest common ancestor of one or more lists. That can be one of the lists.
func (c *Chain) CommonAncestor(lists ...*SignedList) *SignedList {
	common := c.listAndAncestors(lists[0].Digest)
	for _, s := range lists[1:] {
		other := c.listAndAncestors(s.Digest)
		maps.DeleteFunc(common, func(d Digest, _ *SignedList) bool { return other[d] == nil })
	}
	return sortedLists(common)[len(common)-1]
}
