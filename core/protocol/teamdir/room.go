package teamdir

import (
	"errors"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

// The totals that one pass holds in memory for each kind of file, in bytes (invariant 6).
const (
	// membersRoom is for the files of present full keys. It lets a team at teamlist.MaxTeamBytes remove all its keys.
	membersRoom = 160 << 20
	// The other rooms are for all other keys: former ones, limited ones, and those that the computer does not know yet.
	listsRoom     = teamlist.MaxTeamBytes + 4<<20
	additionsRoom = 4 << 20
	changesRoom   = 4 * maxChange

	// maxSignature is more than the signature of the largest RSA key needs. No signature covers what follows it.
	maxSignature = 16 << 10
)

// errCopy means that another file has the same text and the same signer.
var errCopy = errors.New("it is a copy")

type signedText struct {
	digest teamlist.Digest
	signer string
}

// room admits signed files up to a total. Other keys cannot use up the share of the members.
type room struct {
	isMember        func(fingerprint string) bool
	members, others int // the bytes that are left
	has             map[signedText]bool
}

func newRoom(others int, isMember func(fingerprint string) bool) *room {
	return &room{isMember: isMember, members: membersRoom, others: others, has: map[signedText]bool{}}
}

// take returns an error unless the caller may keep a file whose signature it has verified.
func (r *room) take(f teamlist.File, signer string) error {
	left := &r.others
	if r.isMember(signer) {
		left = &r.members
	}
	text := signedText{f.Digest(), signer}
	switch {
	case len(f)-len(f.Text()) > maxSignature:
		return errors.New("its signature is too long")
	case r.has[text]:
		return errCopy
	case len(f) > *left:
		return errors.New("the files beside it are too large together")
	}
	*left -= len(f)
	r.has[text] = true
	return nil
}

// hasFullKey returns a function that reports whether a key has all rights in a roster.
func hasFullKey(roster *teamlist.Roster) func(fingerprint string) bool {
	keys := roster.Keys()
	return func(fingerprint string) bool {
		key, found := teamlist.FindKey(keys, fingerprint)
		return found && key.Kind() == wire.SignerFull
	}
}

// readChainLists reads the lists of a chain. Without an accepted list, the pin says who the members are.
func (r *reader) readChainLists(was *View) named {
	roster := &was.List.Roster
	if was.ListDigest == "" {
		roster = r.pinnedRoster(teamlist.Digest(was.Anchor))
	}
	isFull := hasFullKey(roster)
	isMember := func(fingerprint string) bool {
		return isFull(fingerprint) || was.ListDigest == "" && fingerprint == was.Anchor
	}
	return r.readAll(ListsDir, isListName, newRoom(listsRoom, isMember))
}

// pinnedRoster returns the roster of the list with this digest, or an empty one. It holds one file at a time.
func (r *reader) pinnedRoster(pin teamlist.Digest) *teamlist.Roster {
	found, _ := names(r.dir, ListsDir) // readAll reports the errors
	for _, name := range slices.Backward(found) {
		f, _ := readFile(r.dir, filepath.Join(ListsDir, name), teamlist.MaxFile)
		if f.Digest() != pin {
			continue
		}
		if s, err := teamlist.Open(f); err == nil {
			return &s.Roster
		}
	}
	return &teamlist.Roster{}
}
