// Package invitation reads and writes the file that lets a person in. Its first line is the plane's secret. Further lines have
// a word and a value, and spare the person from typing them. The file comes from somebody whom the person trusts, so it can
// confirm a team.
//
// The package must not know how a login works.
package invitation

import (
	"errors"
	"fmt"
	"strings"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/text/textfile"
)

// MaxSize is the maximum size of an invitation, in bytes.
const MaxSize = 4096

// Invitation is the content of the file. Only Secret is always set.
type Invitation struct {
	Secret  secret.Text
	TeamPin teamlist.Digest
}

const wordTeamPin = "team-pin"

// Format returns the text of the file, without its last line break.
func (i Invitation) Format() secret.Text {
	if i.TeamPin == "" {
		return i.Secret
	}
	return secret.Of(fmt.Sprintf("%s\n%s %s", i.Secret.Reveal(), wordTeamPin, i.TeamPin))
}

// Parse skips the words that it does not know. Its errors never quote the input.
func Parse(text []byte) (i Invitation, err error) {
	if len(text) > MaxSize {
		return i, fmt.Errorf("it is longer than %d bytes", MaxSize)
	}
	words := strings.Fields(string(textfile.Decode(text))) // mail can wrap a line at its space
	if len(words) == 0 {
		return i, nil
	}
	i.Secret = secret.Of(words[0])
	for n, word := range words[:len(words)-1] {
		if word == wordTeamPin {
			i.TeamPin = teamlist.Digest(words[n+1])
		}
	}
	if words[len(words)-1] == wordTeamPin || i.TeamPin != "" && !i.TeamPin.Valid() {
		return Invitation{}, errors.New("the team's pin in it is cut short or malformed")
	}
	return i, nil
}
