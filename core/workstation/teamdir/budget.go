package teamdir

import (
	"errors"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

// The memory budgets, in bytes, for each kind of file during one Read (invariant 6). See type budget.
const (
	// membersBudget is the budget for all files signed by current full keys. It is far above teamlist.MaxTeamBytes because a team
	// at that limit must still be able to remove every key, and each removal adds another member list.
	membersBudget = 160 << 20
	// reservedBudget is split into one private share for each full key in the member list. The same amount again is split
	// among the removed and limited keys.
	reservedBudget = 32 << 20
	// These budgets are for files that no current full key signed. Removed and limited keys share one budget of this
	// size, and unknown keys share another.
	listsBudget     = teamlist.MaxTeamBytes + 4<<20
	additionsBudget = 4 << 20
	changesBudget   = 4 * maxChangeBytes

	// maxSignature limits everything in a file after the signed text. The signature does not cover that part, so anyone
	// could pad it. The limit is ample for the largest RSA key.
	maxSignature = 16 << 10
)

// errDuplicate means that another file has the same text and the same signer.
var errDuplicate = errors.New("it is a copy")

type signedText struct {
	digest teamlist.Digest
	signer string
}

// budget limits the memory for signed files, which stops someone from crowding out valid files by flooding the
// directory.
//
// There are three shared pools: for full keys, for removed and limited keys, and for unknown keys. Each key in the
// member list also has a private share, which it uses once its pool is empty.
type budget struct {
	isFullKey func(fingerprint string) bool
	// The remaining budgets, in bytes.
	reservedByKey                                 map[string]int // by fingerprint
	fullKeysLeft, formerKeysLeft, unknownKeysLeft int

	accepted map[teamlist.Digest]teamlist.SignedFile // already in memory, so they are not charged
	seen     map[signedText]bool
}

func newBudget(others int, roster *teamlist.Roster, isMember func(fingerprint string) bool) *budget {
	b := &budget{isFullKey: isMember, reservedByKey: map[string]int{}, fullKeysLeft: membersBudget, formerKeysLeft: others, unknownKeysLeft: others,
		accepted: map[teamlist.Digest]teamlist.SignedFile{}, seen: map[signedText]bool{}}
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
		b.reservedByKey[key] = reservedBudget / len(rest)
	}

	for _, key := range full {
		share := reservedBudget / len(full)
		if key.Admin { // an administrator must always have space for one more member list
			share = max(share, teamlist.MaxFile)
		}
		b.reservedByKey[key.Fingerprint] = share
	}

	return b
}

// charge charges a verified file to its signer's budget. It returns an error if the file does not fit or is a duplicate,
// and the caller must then drop it.
func (b *budget) charge(f teamlist.SignedFile, signer string) error {
	share, isNamed := b.reservedByKey[signer]
	common := &b.unknownKeysLeft
	if b.isFullKey(signer) {
		common = &b.fullKeysLeft
	} else if isNamed {
		common = &b.formerKeysLeft
	}

	text := signedText{f.TextDigest(), signer}
	switch {
	case len(f)-len(f.SignedText()) > maxSignature:
		return errors.New("its signature is too long")
	case b.seen[text]:
		return errDuplicate
	case slices.Equal(b.accepted[text.digest], f):
	case len(f) <= *common:
		*common -= len(f)
	case len(f) <= share:
		b.reservedByKey[signer] -= len(f)
	default:
		return errors.New("it and the related files together exceed the size limit")
	}

	b.seen[text] = true
	return nil
}

// hasFullKey returns a function that reports whether a fingerprint belongs to a full key in the roster.
func hasFullKey(roster *teamlist.Roster) func(fingerprint string) bool {
	keys := roster.Keys()
	return func(fingerprint string) bool {
		key, found := teamlist.FindKey(keys, fingerprint)
		return found && key.Kind() == wire.SignerFull
	}
}

// readChainLists reads the member lists in the directory. Members' files get a larger memory budget, so it needs to
// know the members first. It takes them from the accepted list, or from the pinned list on a new workstation.
func (r *dirReader) readChainLists(was *View) namedFiles {
	roster := &was.List.Roster
	if was.ListDigest == "" {
		roster = r.pinnedRoster(teamlist.Digest(was.Anchor))
	}
	isFull := hasFullKey(roster)
	isMember := func(fingerprint string) bool {
		return isFull(fingerprint) || (was.ListDigest == "" && fingerprint == was.Anchor)
	}
	return r.readSignedFiles(ListsDir, isListName, newBudget(listsBudget, roster, isMember))
}

// pinnedRoster returns the members of the list with this digest, or an empty roster. It reads one file at a time,
// because no memory budget applies yet.
func (r *dirReader) pinnedRoster(pin teamlist.Digest) *teamlist.Roster {
	found, _ := listFileNames(r.dir, ListsDir) // readSignedFiles reports the errors
	for _, name := range slices.Backward(found) {
		f, _ := readFile(r.dir, filepath.Join(ListsDir, name), teamlist.MaxFile)
		if f.TextDigest() != pin {
			continue
		}
		if s, err := teamlist.VerifyAndParseList(f); err == nil {
			return &s.Roster
		}
	}
	return &teamlist.Roster{}
}
