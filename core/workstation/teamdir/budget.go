package teamdir

import (
	"errors"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

// The memory budgets, in bytes, for each kind of file during one ReadAndVerify (invariant 6). See type memoryBudget.
const (
	// fullKeysBudget is the budget for all files signed by current full keys. It is far above teamlist.MaxTeamBytes because a team
	// at that limit must still be able to remove every key, and each removal adds another member list.
	fullKeysBudget = 160 << 20
	// reservedBudget is split into one private share for each full key in the member list. The same amount again is split
	// among the removed and limited keys.
	reservedBudget = 32 << 20
	// These budgets are for files that no current full key signed. Removed and limited keys share one budget of this
	// size, and unknown keys share another.
	listsBudget     = teamlist.MaxTeamBytes + 4<<20
	additionsBudget = 4 << 20
	changesBudget   = 4 * maxChangeBytes

	// maxSignatureBytes limits everything in a file after the signed text. The signature does not cover that part, so anyone
	// could pad it. The limit is ample for the largest RSA key.
	maxSignatureBytes = 16 << 10
)

// errDuplicate means that another file has the same text and the same signer.
var errDuplicate = errors.New("it is a copy")

type signedTextID struct {
	digest teamlist.Digest
	signer string
}

// memoryBudget limits the memory for signed files, which stops someone from crowding out valid files by flooding the
// directory.
//
// There are three shared pools: for full keys, for removed and limited keys, and for unknown keys. Each key in the
// member list also has a private share, which it uses once its pool is empty.
type memoryBudget struct {
	isFullKey func(fingerprint string) bool
	// The remaining budgets, in bytes.
	reservedBytesByKey                                        map[string]int // by fingerprint
	fullKeyBytesLeft, formerKeyBytesLeft, unknownKeyBytesLeft int

	alreadyAccepted map[teamlist.Digest]teamlist.SignedFile // already in memory, so they are not charged
	seen            map[signedTextID]bool
}

func newMemoryBudget(others int, roster *teamlist.Roster, isMember func(fingerprint string) bool) *memoryBudget {
	b := &memoryBudget{isFullKey: isMember, reservedBytesByKey: map[string]int{},
		fullKeyBytesLeft: fullKeysBudget, formerKeyBytesLeft: others, unknownKeyBytesLeft: others,
		alreadyAccepted: map[teamlist.Digest]teamlist.SignedFile{}, seen: map[signedTextID]bool{}}
	var full []teamlist.Key

	var rest []string
	for _, key := range roster.Keys() {
		if key.Kind() == wire.SignerFull {
			full = append(full, key)
		} else {
			rest = append(rest, key.Fingerprint)
		}
	}

	for _, key := range roster.FormerKeys {
		rest = append(rest, key.Fingerprint)
	}

	for _, key := range rest {
		b.reservedBytesByKey[key] = reservedBudget / len(rest)
	}

	for _, key := range full {
		share := reservedBudget / len(full)
		if key.Admin { // an administrator must always have space for one more member list
			share = max(share, teamlist.MaxFile)
		}
		b.reservedBytesByKey[key.Fingerprint] = share
	}

	return b
}

// charge charges a verified file to its signer's budget. It returns an error if the file does not fit or is a duplicate,
// and the caller must then drop it.
func (b *memoryBudget) charge(f teamlist.SignedFile, signer string) error {
	share, isNamed := b.reservedBytesByKey[signer]
	common := &b.unknownKeyBytesLeft
	if b.isFullKey(signer) {
		common = &b.fullKeyBytesLeft
	} else if isNamed {
		common = &b.formerKeyBytesLeft
	}

	text := signedTextID{f.TextDigest(), signer}
	switch {
	case len(f)-len(f.SignedText()) > maxSignatureBytes:
		return errors.New("its signature is too long")
	case b.seen[text]:
		return errDuplicate
	case slices.Equal(b.alreadyAccepted[text.digest], f):
	case len(f) <= *common:
		*common -= len(f)
	case len(f) <= share:
		b.reservedBytesByKey[signer] -= len(f)
	default:
		return errors.New("it and the related files together exceed the size limit")
	}

	b.seen[text] = true
	return nil
}

// fullKeyPredicate returns a function that reports whether a fingerprint belongs to a full key in the roster.
func fullKeyPredicate(roster *teamlist.Roster) func(fingerprint string) bool {
	keys := roster.Keys()
	return func(fingerprint string) bool {
		key, found := teamlist.FindKey(keys, fingerprint)
		return found && key.Kind() == wire.SignerFull
	}
}

// readChainLists reads the member lists in the directory. Members' files get a larger memory budget, so it needs to
// know the members first. It takes them from the accepted list, or from the pinned list on a new workstation.
func (r *dirReader) readChainLists(was *View) namedFiles {
	roster := &was.MemberList.Roster
	if was.ListDigest == "" {
		roster = r.pinnedRoster(teamlist.Digest(was.TrustAnchor))
	}
	isFull := fullKeyPredicate(roster)
	isMember := func(fingerprint string) bool {
		if isFull(fingerprint) {
			return true
		}
		return was.ListDigest == "" && fingerprint == was.TrustAnchor
	}
	return r.readSignedFiles(ListsDir, isChainListName, newMemoryBudget(listsBudget, roster, isMember))
}

// pinnedRoster returns the members of the list with this digest, or an empty roster. It reads one file at a time,
// because no memory budget applies yet.
func (r *dirReader) pinnedRoster(pin teamlist.Digest) *teamlist.Roster {
	found, _ := listFileNames(r.dir, ListsDir) // readSignedFiles reports the errors
	for _, name := range slices.Backward(found) {
		f, _ := readNormalizedFile(r.dir, filepath.Join(ListsDir, name), teamlist.MaxFile)
		if f.TextDigest() != pin {
			continue
		}
		if s, err := teamlist.VerifyAndParseList(f); err == nil {
			return &s.Roster
		}
	}
	return &teamlist.Roster{}
}
