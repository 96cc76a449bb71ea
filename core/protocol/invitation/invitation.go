// Package invitation reads and writes the file that lets a person in. Its first line is the plane's secret. Further lines have
// a word and a value, and spare the person from typing them. The file comes from somebody whom the person trusts, so it can
// confirm a plane, a depot and a team. Only the first line goes to the plane.
//
// The package must not know how a login works.
package invitation

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/text/textfile"
)

// MaxSize is the maximum size of an invitation, in bytes.
const MaxSize = 4096

// Invitation is the content of the file. Only Secret is always set.
type Invitation struct {
	Secret  secret.Text
	TeamPin teamlist.Digest
	// Servers is set in the invitation that planed setup writes.
	Servers *Servers
}

// Servers says where a plane and its depot are. The pins have the form sha256:HEX.
type Servers struct {
	Plane, CAPin    string
	Depot, DepotPin string
	DepotSecret     secret.Text // makes one key a signer of the depot (see AtDepot)
}

const (
	wordTeamPin     = "team-pin"
	wordPlane       = "plane"
	wordCAPin       = "ca-pin"
	wordDepot       = "depot"
	wordDepotSecret = "depot-secret"
	wordDepotPin    = "depot-pin"
)

// Format returns the text of the file, without its last line break.
func (i Invitation) Format() secret.Text {
	lines := []string{i.Secret.Reveal()}
	add := func(word, value string) { lines = append(lines, word+" "+value) }
	if i.TeamPin != "" {
		add(wordTeamPin, string(i.TeamPin))
	}
	if s := i.Servers; s != nil {
		add(wordPlane, s.Plane)
		add(wordCAPin, s.CAPin)
		add(wordDepot, s.Depot)
		add(wordDepotSecret, s.DepotSecret.Reveal())
		add(wordDepotPin, s.DepotPin) // a pin comes last, because its length shows whether the file is complete
	}
	return secret.Of(strings.Join(lines, "\n"))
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
	i.TeamPin = teamlist.Digest(valueOf(words, wordTeamPin))
	if slices.Contains(words, wordTeamPin) && !i.TeamPin.Valid() {
		return Invitation{}, errors.New("the team's pin in it is cut short or malformed")
	}
	if slices.Contains(words, wordPlane) {
		if i.Servers, err = parseServers(words); err != nil {
			return Invitation{}, err
		}
	}
	return i, nil
}

// valueOf returns what follows a word, or "".
func valueOf(words []string, word string) string {
	if n := slices.Index(words, word); n >= 0 && n+1 < len(words) {
		return words[n+1]
	}
	return ""
}

func parseServers(words []string) (*Servers, error) {
	plane, planeErr := wire.PlaneURL(valueOf(words, wordPlane))
	depot, depotErr := wire.PlaneURL(valueOf(words, wordDepot))
	s := &Servers{Plane: plane, CAPin: valueOf(words, wordCAPin), Depot: depot, DepotPin: valueOf(words, wordDepotPin),
		DepotSecret: secret.Of(valueOf(words, wordDepotSecret))}
	if planeErr != nil || depotErr != nil || !isPin(s.CAPin) || !isPin(s.DepotPin) || s.DepotSecret.Empty() {
		return nil, errors.New("it is cut short or malformed")
	}
	return s, nil
}

func isPin(s string) bool { return teamlist.Digest(s).Valid() }
