package signerfile

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"fleet.example/fleet/core/textfile"
	"fleet.example/fleet/core/wire"
)

// TeamList is a team's list of members as a machine gets it. Its text is a list of signers that begins with comments,
// so a program that knows no teams reads it too.
type TeamList struct {
	Team   string // the team's ID
	Number int64
	Former []string // the fingerprints of the keys that the team has removed
	Keys   []wire.Signer
}

const (
	teamLine   = "# fleet-team "
	formerLine = "# former "
)

// ErrNoTeam means that a list of signers is not a team's.
var ErrNoTeam = errors.New("the list does not name a team")

// Format returns the text that ParseTeam reads.
func (l TeamList) Format() []byte {
	text := fmt.Appendf(nil, "%s%s %d\n", teamLine, l.Team, l.Number)
	for _, fingerprint := range l.Former {
		text = fmt.Appendf(text, "%s%s\n", formerLine, fingerprint)
	}
	return append(text, Format(l.Keys)...)
}

// ParseTeam reads a team's list. It refuses a list without a full signer.
func ParseTeam(text []byte) (l TeamList, err error) {
	if l.Keys, _, err = Read(text); err != nil {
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
		return l, errors.New("line 1 does not have the ID of a team and the number of its list")
	}
	for line := range strings.Lines(string(rest)) {
		fingerprint, isFormer := strings.CutPrefix(strings.TrimSpace(line), formerLine)
		if !isFormer {
			continue
		}
		if _, listed := Find(l.Keys, fingerprint); listed || !wire.IsFingerprint(fingerprint) {
			return l, fmt.Errorf("%q is malformed, or is both a former and a current key", fingerprint)
		}
		l.Former = append(l.Former, fingerprint)
	}
	if len(OfKind(l.Keys, wire.SignerFull)) == 0 {
		return l, errors.New("the list has no full signer")
	}
	return l, nil
}
