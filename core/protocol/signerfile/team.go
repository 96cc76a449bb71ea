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
	Team        string // the team's ID
	Number      int64
	RemovedKeys []string // the fingerprints of the keys that the team has removed
	// ReaddedKeys has the fingerprints of the keys that an administrator has added again after their removal.
	ReaddedKeys []string
	Keys        []wire.Signer
	// SyncAuthorizedKeys asks a machine to keep the keys in authorized_keys too.
	SyncAuthorizedKeys bool
	// TakeOver asks a party to give up the chain of another team, or its side of a fork.
	TakeOver bool
	// Chain has the lines of a teamlist.Update, or nil. A program that reads them believes only them.
	Chain []byte
}

// TeamRecord is what a machine remembers of the latest list.
type TeamRecord struct {
	Number int64    `json:"number"`
	Former []string `json:"former,omitempty"`
}

// Record returns what a machine remembers of the list.
func (l TeamList) Record() TeamRecord { return TeamRecord{Number: l.Number, Former: l.RemovedKeys} }

// ErrOlderList means that a list would undo a later one.
var ErrOlderList = errors.New("it has a newer member list")

// CheckFollows returns an error if the list is older than the recorded one. Two administrators can write different lists
// with the same number, so it also refuses a list that has a removed key without saying that the key has returned.
func (l TeamList) CheckFollows(last TeamRecord) error {
	if last.Number > l.Number {
		return fmt.Errorf("%w: it has version %d, and this is version %d", ErrOlderList, last.Number, l.Number)
	}
	for _, key := range l.Keys {
		returned := l.Number > last.Number && slices.Contains(l.ReaddedKeys, key.Fingerprint)
		if slices.Contains(last.Former, key.Fingerprint) && !returned {
			return fmt.Errorf("%w: its version %d removed key %s, but this list does not record the removal", ErrOlderList, last.Number, key.Fingerprint)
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
	// ChainLinePrefix begins each line of TeamList.Chain.
	ChainLinePrefix = "# chain "
)

// ErrNoTeam means that a list of signers is not a team's.
var ErrNoTeam = errors.New("the member list does not specify a team")

// Format returns the text that ParseTeam reads.
func (l TeamList) Format() []byte {
	text := fmt.Appendf(nil, "%s%s %d\n", teamLine, l.Team, l.Number)
	for _, fingerprint := range l.RemovedKeys {
		text = fmt.Appendf(text, "%s%s\n", formerLine, fingerprint)
	}

	for _, fingerprint := range l.ReaddedKeys {
		text = fmt.Appendf(text, "%s%s\n", returnedLine, fingerprint)
	}

	if l.SyncAuthorizedKeys {
		text = fmt.Appendf(text, "%s\n", loginsLine)
	}
	if l.TakeOver {
		text = fmt.Appendf(text, "%s\n", takeOverLine)
	}

	return slices.Concat(text, Format(l.Keys), l.Chain)
}

// MaxTeamText is the maximum size of a team's list with its chain, in bytes. Older programs read only MaxSize.
const MaxTeamText = 16 << 20

// CutChain returns a text without the lines of TeamList.Chain, and these lines.
func CutChain(text []byte) (rest, chain []byte) {
	for line := range bytes.Lines(textfile.Decode(text)) {
		if trimmed := bytes.TrimSpace(line); bytes.HasPrefix(trimmed, []byte(ChainLinePrefix)) {
			chain = fmt.Appendf(chain, "%s\n", trimmed)
		} else {
			rest = append(rest, line...)
		}
	}
	return rest, chain
}

// ParseTeam reads a team's list. It refuses a list without a full signer.
func ParseTeam(text []byte) (l TeamList, err error) {
	if len(text) > MaxTeamText {
		return l, fmt.Errorf("the team's list is too large (limit %d bytes)", MaxTeamText)
	}

	text, l.Chain = CutChain(text)
	if l.Keys, _, err = ParseStrict(text); err != nil {
		return l, err
	}

	first, rest, _ := bytes.Cut(textfile.Decode(text), []byte("\n"))
	head, isTeam := strings.CutPrefix(string(first), teamLine)
	if !isTeam {
		return l, ErrNoTeam
	}

	id, number, _ := strings.Cut(head, " ")
	l.Team = id
	l.Number, err = strconv.ParseInt(number, 10, 64)
	if err != nil || l.Number < 1 || wire.CheckName(id) != nil {
		return l, errors.New("line 1 is missing the team ID and member list version")
	}

	for line := range strings.Lines(string(rest)) {
		line = strings.TrimSpace(line)
		l.SyncAuthorizedKeys = l.SyncAuthorizedKeys || line == loginsLine
		l.TakeOver = l.TakeOver || line == takeOverLine
		if fingerprint, returned := strings.CutPrefix(line, returnedLine); returned {
			l.ReaddedKeys = append(l.ReaddedKeys, fingerprint)
		}

		fingerprint, isFormer := strings.CutPrefix(line, formerLine)
		if !isFormer {
			continue
		}

		if _, listed := Find(l.Keys, fingerprint); listed || !wire.IsFingerprint(fingerprint) {
			return l, fmt.Errorf("%q is malformed, or is both a former and a current key", fingerprint)
		}
		l.RemovedKeys = append(l.RemovedKeys, fingerprint)
	}

	if len(OfKind(l.Keys, wire.SignerFull)) == 0 {
		return l, errors.New("the list has no signer with full access")
	}

	return l, nil
}
