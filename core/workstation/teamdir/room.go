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
	// reservedRoom is divided among the full keys that the list names, and once more among its former and limited keys.
	reservedRoom = 32 << 20
	// The other rooms exist twice: for former and limited keys, and for those that the computer does not know yet.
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

// room admits signed files up to a total. Each key of the list has a share that no other key can use up. Beyond it, the
// key competes only with keys of its own kind.
type room struct {
	isMember func(fingerprint string) bool
	// The bytes that are left.
	shares                     map[string]int // by fingerprint
	members, former, strangers int

	accepted map[teamlist.Digest]teamlist.File // these need no room
	has      map[signedText]bool
}

func newRoom(others int, roster *teamlist.Roster, isMember func(fingerprint string) bool) *room {
	r := &room{isMember: isMember, shares: map[string]int{}, members: membersRoom, former: others, strangers: others,
		accepted: map[teamlist.Digest]teamlist.File{}, has: map[signedText]bool{}}
	var full []teamlist.Key
	var rest []string
	for _, key := range roster.Keys() {
		if key.Kind() == wire.SignerFull {
			full = append(full, key)
		} else {
			rest = append(rest, key.Fingerprint)
		}
	}
	for _, key := range roster.Former {
		rest = append(rest, key.Fingerprint)
	}
	for _, key := range rest {
		r.shares[key] = reservedRoom / len(rest)
	}
	for _, key := range full {
		share := reservedRoom / len(full)
		if key.Admin { // her next list always fits
			share = max(share, teamlist.MaxFile)
		}
		r.shares[key.Fingerprint] = share
	}
	return r
}

// take returns an error unless the caller may keep a file whose signature it has verified.
func (r *room) take(f teamlist.File, signer string) error {
	share, isNamed := r.shares[signer]
	common := &r.strangers
	if r.isMember(signer) {
		common = &r.members
	} else if isNamed {
		common = &r.former
	}
	text := signedText{f.Digest(), signer}
	switch {
	case len(f)-len(f.Text()) > maxSignature:
		return errors.New("its signature is too long")
	case r.has[text]:
		return errCopy
	case slices.Equal(r.accepted[text.digest], f):
	case len(f) <= *common:
		*common -= len(f)
	case len(f) <= share:
		r.shares[signer] -= len(f)
	default:
		return errors.New("it and the related files together exceed the size limit")
	}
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
		return isFull(fingerprint) || (was.ListDigest == "" && fingerprint == was.Anchor)
	}
	return r.readAll(ListsDir, isListName, newRoom(listsRoom, roster, isMember))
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
