package signerfile

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/textfile"
)

// TeamList is a team's list of members as a machine gets it. Its text is a list of signers that begins with comments,
// so a program that knows no teams reads it too.
type TeamList struct {
	TeamID              string // the team's ID
	Version             int64
	RemovedFingerprints []string // the fingerprints of the keys that the team has removed
	// ReaddedFingerprints has the fingerprints of the keys that an administrator has added again after their removal.
	ReaddedFingerprints []string
	Signers             []wire.Signer
	// SyncAuthorizedKeys asks a machine to keep the keys in authorized_keys too.
	SyncAuthorizedKeys bool
	// ReplaceOtherChain asks a party to give up the chain of another team, or its side of a fork.
	ReplaceOtherChain bool
	// ChainUpdateText has the lines of a teamlist.Update, or nil. A program that reads them believes only them.
	ChainUpdateText []byte
}

// LastSeenList is what a machine remembers of the latest list.
type LastSeenList struct {
	VersionNumber      int64    `json:"number"`
	FormerFingerprints []string `json:"former,omitempty"`
}

// AsLastSeen returns what a machine remembers of the list.
func (l TeamList) AsLastSeen() LastSeenList {
	return LastSeenList{VersionNumber: l.Version, FormerFingerprints: l.RemovedFingerprints}
}

// ErrOlderList means that a list would undo a later one.
var ErrOlderList = errors.New("it has a newer member list")

// CheckNotOlderThan returns an error if the list is older than the recorded one. Two administrators can write different lists
// with the same number, so it also refuses a list that has a removed key without saying that the key has returned.
func (l TeamList) CheckNotOlderThan(last LastSeenList) error {
	if last.VersionNumber > l.Version {
		return fmt.Errorf("%w: it has version %d, and this is version %d", ErrOlderList, last.VersionNumber, l.Version)
	}
	for _, key := range l.Signers {
		returned := l.Version > last.VersionNumber && slices.Contains(l.ReaddedFingerprints, key.Fingerprint)
		if slices.Contains(last.FormerFingerprints, key.Fingerprint) && !returned {
			return fmt.Errorf("%w: its version %d removed key %s, but this list does not record the removal", ErrOlderList, last.VersionNumber, key.Fingerprint)
		}
	}
	return nil
}

const (
	teamLine     = "# fleet-team "
	formerLine   = "# former "
	returnedLine = "# returned "
	loginsLine   = "# authorized-keys"
	takeOverLine = "# take-over"
	// ChainLinePrefix begins each line of TeamList.ChainUpdateText.
	ChainLinePrefix = "# chain "
)

// ErrNoTeam means that a list of signers is not a team's.
var ErrNoTeam = errors.New("the member list does not specify a team")

// Format returns the text that ParseTeamList reads.
func (l TeamList) Format() []byte {
	text := fmt.Appendf(nil, "%s%s %d\n", teamLine, l.TeamID, l.Version)
	for _, fingerprint := range l.RemovedFingerprints {
		text = fmt.Appendf(text, "%s%s\n", formerLine, fingerprint)
	}

	for _, fingerprint := range l.ReaddedFingerprints {
		text = fmt.Appendf(text, "%s%s\n", returnedLine, fingerprint)
	}

	if l.SyncAuthorizedKeys {
		text = fmt.Appendf(text, "%s\n", loginsLine)
	}
	if l.ReplaceOtherChain {
		text = fmt.Appendf(text, "%s\n", takeOverLine)
	}

	return slices.Concat(text, Format(l.Signers), l.ChainUpdateText)
}

// MaxTeamText is the maximum size of a team's list with its chain, in bytes. Older programs read only MaxSize.
const MaxTeamText = 16 << 20

// CutChainUpdate returns a text without the lines of TeamList.ChainUpdateText, and these lines.
func CutChainUpdate(text []byte) (rest, chain []byte) {
	for line := range bytes.Lines(textfile.Decode(text)) {
		if trimmed := bytes.TrimSpace(line); bytes.HasPrefix(trimmed, []byte(ChainLinePrefix)) {
			chain = fmt.Appendf(chain, "%s\n", trimmed)
		} else {
			rest = append(rest, line...)
		}
	}
	return rest, chain
}

// ParseTeamList reads a team's list. It refuses a list without a full signer.
func ParseTeamList(text []byte) (l TeamList, err error) {
	if len(text) > MaxTeamText {
		return l, fmt.Errorf("the team's list is too large (limit %d bytes)", MaxTeamText)
	}

	text, l.ChainUpdateText = CutChainUpdate(text)
	if l.Signers, _, err = ParseStrict(text); err != nil {
		return l, err
	}

	first, rest, _ := bytes.Cut(textfile.Decode(text), []byte("\n"))
	head, isTeam := strings.CutPrefix(string(first), teamLine)
	if !isTeam {
		return l, ErrNoTeam
	}

	id, number, _ := strings.Cut(head, " ")
	l.TeamID = id
	l.Version, err = strconv.ParseInt(number, 10, 64)
	if err != nil || l.Version < 1 || wire.CheckName(id) != nil {
		return l, errors.New("line 1 is missing the team ID and member list version")
	}

	for line := range strings.Lines(string(rest)) {
		line = strings.TrimSpace(line)
		l.SyncAuthorizedKeys = l.SyncAuthorizedKeys || line == loginsLine
		l.ReplaceOtherChain = l.ReplaceOtherChain || line == takeOverLine
		if fingerprint, returned := strings.CutPrefix(line, returnedLine); returned {
			l.ReaddedFingerprints = append(l.ReaddedFingerprints, fingerprint)
		}

		fingerprint, isFormer := strings.CutPrefix(line, formerLine)
		if !isFormer {
			continue
		}

		if _, listed := Find(l.Signers, fingerprint); listed || !wire.IsFingerprint(fingerprint) {
			return l, fmt.Errorf("%q is malformed, or is both a former and a current key", fingerprint)
		}
		l.RemovedFingerprints = append(l.RemovedFingerprints, fingerprint)
	}

	if len(OfKind(l.Signers, wire.SignerFull)) == 0 {
		return l, errors.New("the list has no signer with full access")
	}

	return l, nil
}
