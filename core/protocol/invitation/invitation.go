// Package invitation reads and writes the file that lets a user in. Its first line is the plane's secret. Further lines have
// a word and a value, and spare the user from typing them. The file comes from someone whom the user trusts, so it can
// confirm a plane, a depot and a team. Only the first line goes to the plane.
//
// The package must not know how a login works.
package invitation

import (
	"cmp"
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

// MaxSSHKeys is how many fingerprints fit into an invitation.
const MaxSSHKeys = 40

// Invitation is the content of the file. Only PlaneSecret is always set.
type Invitation struct {
	PlaneSecret secret.Text
	TeamPin     teamlist.Digest
	// Servers is set in the invitation that planed setup writes.
	Servers *Servers
	// ServerRestored is true, together with Servers, in the invitation of a server that was restored from a backup.
	ServerRestored bool
	// PrivateAgeKey is a private age key of this invitation alone. The keys of the team are sealed for it in the depot, and
	// so is the output of a job.
	PrivateAgeKey secret.Text
	// TeamDirectory is set, together with PrivateAgeKey and TeamPin, if the depot keeps the team's directory.
	TeamDirectory *TeamDirectory
	// Reusable is true for the file of a limited key, which works again and again.
	Reusable bool
	// SSHKeyFingerprints has the fingerprints of the keys that the invitation is for. They only help to find the key: the
	// servers decide.
	SSHKeyFingerprints []string
	// ReplacedFingerprint is the fingerprint of the person's key that the login removes from the team, or "".
	ReplacedFingerprint string
}

// TeamDirectory says where a team's directory is.
type TeamDirectory struct {
	TeamID             string // its ID
	DepotURL, DepotPin string
}

// Servers says where a plane and its depot are. The pins have the form sha256:HEX.
type Servers struct {
	PlaneURL, PlaneCAPin string
	DepotURL, DepotPin   string
	DepotSecret          secret.Text // makes one key a signer of the depot (see DepotEntry)
}

const (
	wordTeamPin     = "team-pin"
	wordPlane       = "plane"
	wordCAPin       = "ca-pin"
	wordDepot       = "depot"
	wordDepotSecret = "depot-secret"
	wordDepotPin    = "depot-pin"
	wordKey         = "key"
	wordReusableKey = "lasting-key"
	wordTeam        = "team"
	wordSSHKey      = "ssh-key"
	wordReplaces    = "replaces"
	wordRestored    = "restored"
)

// Format returns the text of the file, without its last line break.
func (i Invitation) Format() secret.Text {
	lines := []string{i.PlaneSecret.Reveal()}
	add := func(word, value string) { lines = append(lines, word+" "+value) }
	if i.Reusable {
		add(wordReusableKey, i.PrivateAgeKey.Reveal())
	} else if !i.PrivateAgeKey.Empty() {
		add(wordKey, i.PrivateAgeKey.Reveal())
	}

	if d := i.TeamDirectory; d != nil {
		add(wordTeam, d.TeamID)
		add(wordDepot, d.DepotURL)
		add(wordDepotPin, d.DepotPin)
	}

	for _, fingerprint := range i.SSHKeyFingerprints {
		add(wordSSHKey, fingerprint)
	}

	if i.ReplacedFingerprint != "" {
		add(wordReplaces, i.ReplacedFingerprint)
	}
	if i.TeamPin != "" {
		add(wordTeamPin, string(i.TeamPin))
	}

	if s := i.Servers; s != nil {
		add(wordPlane, s.PlaneURL)
		if i.ServerRestored {
			add(wordRestored, "yes")
		}
		add(wordCAPin, s.PlaneCAPin)
		add(wordDepot, s.DepotURL)
		add(wordDepotSecret, s.DepotSecret.Reveal())
		add(wordDepotPin, s.DepotPin) // a pin comes last, because its length shows whether the file is complete
	}

	return secret.FromString(strings.Join(lines, "\n"))
}

// Parse skips the words that it does not know. Its errors never quote the input.
func Parse(text []byte) (i Invitation, err error) {
	if len(text) > MaxSize {
		return i, fmt.Errorf("it is longer than %d bytes", MaxSize)
	}

	words := unwrapMailText(string(textfile.Decode(text)))
	if len(words) == 0 {
		return i, nil
	}

	i.PlaneSecret = secret.FromString(words[0])
	i.TeamPin = teamlist.Digest(valueAfter(words, wordTeamPin))
	if slices.Contains(words, wordTeamPin) && !i.TeamPin.Valid() {
		return Invitation{}, errors.New("its team pin is truncated or malformed")
	}

	if err := i.parseAgeKeyAndTeamDir(words); err != nil {
		return Invitation{}, err
	}
	if err := i.parseFingerprints(words); err != nil {
		return Invitation{}, err
	}

	if slices.Contains(words, wordPlane) {
		i.ServerRestored = slices.Contains(words, wordRestored)
		if i.Servers, err = parseServers(words); err != nil {
			return Invitation{}, err
		}
	}

	return i, nil
}

var errMalformed = errors.New("it is truncated or malformed")

// parseAgeKeyAndTeamDir sets PrivateAgeKey, Reusable and TeamDirectory. The team's pin follows them, so it shows that they
// are complete.
func (i *Invitation) parseAgeKeyAndTeamDir(words []string) error {
	i.Reusable = slices.Contains(words, wordReusableKey)
	if !i.Reusable && !slices.Contains(words, wordKey) {
		return nil
	}

	i.PrivateAgeKey = secret.FromString(cmp.Or(valueAfter(words, wordReusableKey), valueAfter(words, wordKey)))
	if i.PrivateAgeKey.Empty() || i.TeamPin == "" {
		return errMalformed
	}
	if !slices.Contains(words, wordTeam) {
		return nil
	}

	url, err := wire.NormalizePlaneURL(valueAfter(words, wordDepot))
	i.TeamDirectory = &TeamDirectory{TeamID: valueAfter(words, wordTeam), DepotURL: url, DepotPin: valueAfter(words, wordDepotPin)}
	if err != nil || !teamlist.IsTeamID(i.TeamDirectory.TeamID) || !isPin(i.TeamDirectory.DepotPin) {
		return errMalformed
	}

	return nil
}

// parseFingerprints sets SSHKeyFingerprints and ReplacedFingerprint.
func (i *Invitation) parseFingerprints(words []string) error {
	for n, word := range words {
		if word != wordSSHKey && word != wordReplaces {
			continue
		}

		fingerprint := valueAfter(words[n:], word)
		switch {
		case !wire.IsFingerprint(fingerprint):
			return errMalformed
		case word == wordReplaces:
			i.ReplacedFingerprint = fingerprint
		default:
			i.SSHKeyFingerprints = append(i.SSHKeyFingerprints, fingerprint)
		}
	}

	return nil
}

// valueAfter returns what follows a word, or "".
func valueAfter(words []string, word string) string {
	if n := slices.Index(words, word); n >= 0 && n+1 < len(words) {
		return words[n+1]
	}
	return ""
}

func parseServers(words []string) (*Servers, error) {
	plane, planeErr := wire.NormalizePlaneURL(valueAfter(words, wordPlane))
	depot, depotErr := wire.NormalizePlaneURL(valueAfter(words, wordDepot))
	s := &Servers{PlaneURL: plane, PlaneCAPin: valueAfter(words, wordCAPin), DepotURL: depot, DepotPin: valueAfter(words, wordDepotPin),
		DepotSecret: secret.FromString(valueAfter(words, wordDepotSecret))}
	validPlane := planeErr == nil && isPin(s.PlaneCAPin)
	validDepot := depotErr == nil && isPin(s.DepotPin) && !s.DepotSecret.Empty()
	if !validPlane || !validDepot {
		return nil, errMalformed
	}
	return s, nil
}

func isPin(s string) bool { return teamlist.Digest(s).Valid() }
