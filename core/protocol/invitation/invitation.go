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

// Invitation is the content of the file. Only Secret is always set.
type Invitation struct {
	Secret  secret.Text
	TeamPin teamlist.Digest
	// Servers is set in the invitation that planed setup writes.
	Servers *Servers
	// Restored is true, together with Servers, in the invitation of a server that was restored from a backup.
	Restored bool
	// Key is a private age key of this invitation alone. The keys of the team are sealed for it in the depot, and so is the
	// output of a job.
	Key secret.Text
	// Directory is set, together with Key and TeamPin, if the depot keeps the team's directory.
	Directory *Directory
	// Reusable is true for the file of a limited key, which works again and again.
	Reusable bool
	// SSHKeys has the fingerprints of the keys that the invitation is for. They only help to find the key: the servers decide.
	SSHKeys []string
	// ReplacedKey is the fingerprint of the person's key that the login removes from the team, or "".
	ReplacedKey string
}

// Directory says where a team's directory is.
type Directory struct {
	Team            string // its ID
	Depot, DepotPin string
}

// Servers says where a plane and its depot are. The pins have the form sha256:HEX.
type Servers struct {
	Plane, CAPin    string
	Depot, DepotPin string
	DepotSecret     secret.Text // makes one key a signer of the depot (see DepotEntry)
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
	lines := []string{i.Secret.Reveal()}
	add := func(word, value string) { lines = append(lines, word+" "+value) }
	if i.Reusable {
		add(wordReusableKey, i.Key.Reveal())
	} else if !i.Key.Empty() {
		add(wordKey, i.Key.Reveal())
	}

	if d := i.Directory; d != nil {
		add(wordTeam, d.Team)
		add(wordDepot, d.Depot)
		add(wordDepotPin, d.DepotPin)
	}

	for _, fingerprint := range i.SSHKeys {
		add(wordSSHKey, fingerprint)
	}

	if i.ReplacedKey != "" {
		add(wordReplaces, i.ReplacedKey)
	}
	if i.TeamPin != "" {
		add(wordTeamPin, string(i.TeamPin))
	}

	if s := i.Servers; s != nil {
		add(wordPlane, s.Plane)
		if i.Restored {
			add(wordRestored, "yes")
		}
		add(wordCAPin, s.CAPin)
		add(wordDepot, s.Depot)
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

	i.Secret = secret.FromString(words[0])
	i.TeamPin = teamlist.Digest(valueOf(words, wordTeamPin))
	if slices.Contains(words, wordTeamPin) && !i.TeamPin.Valid() {
		return Invitation{}, errors.New("its team pin is truncated or malformed")
	}

	if err := i.parseTeam(words); err != nil {
		return Invitation{}, err
	}
	if err := i.parseSSHKeys(words); err != nil {
		return Invitation{}, err
	}

	if slices.Contains(words, wordPlane) {
		i.Restored = slices.Contains(words, wordRestored)
		if i.Servers, err = parseServers(words); err != nil {
			return Invitation{}, err
		}
	}

	return i, nil
}

var errMalformed = errors.New("it is truncated or malformed")

// parseTeam sets Key, Reusable and Directory. The team's pin follows them, so it shows that they are complete.
func (i *Invitation) parseTeam(words []string) error {
	i.Reusable = slices.Contains(words, wordReusableKey)
	if !i.Reusable && !slices.Contains(words, wordKey) {
		return nil
	}

	i.Key = secret.FromString(cmp.Or(valueOf(words, wordReusableKey), valueOf(words, wordKey)))
	if i.Key.Empty() || i.TeamPin == "" {
		return errMalformed
	}
	if !slices.Contains(words, wordTeam) {
		return nil
	}

	url, err := wire.NormalizePlaneURL(valueOf(words, wordDepot))
	i.Directory = &Directory{Team: valueOf(words, wordTeam), Depot: url, DepotPin: valueOf(words, wordDepotPin)}
	if err != nil || !teamlist.IsTeamID(i.Directory.Team) || !isPin(i.Directory.DepotPin) {
		return errMalformed
	}

	return nil
}

// parseSSHKeys sets SSHKeys and ReplacedKey.
func (i *Invitation) parseSSHKeys(words []string) error {
	for n, word := range words {
		if word != wordSSHKey && word != wordReplaces {
			continue
		}

		fingerprint := valueOf(words[n:], word)
		switch {
		case !wire.IsFingerprint(fingerprint):
			return errMalformed
		case word == wordReplaces:
			i.ReplacedKey = fingerprint
		default:
			i.SSHKeys = append(i.SSHKeys, fingerprint)
		}
	}

	return nil
}

// valueOf returns what follows a word, or "".
func valueOf(words []string, word string) string {
	if n := slices.Index(words, word); n >= 0 && n+1 < len(words) {
		return words[n+1]
	}
	return ""
}

func parseServers(words []string) (*Servers, error) {
	plane, planeErr := wire.NormalizePlaneURL(valueOf(words, wordPlane))
	depot, depotErr := wire.NormalizePlaneURL(valueOf(words, wordDepot))
	s := &Servers{Plane: plane, CAPin: valueOf(words, wordCAPin), Depot: depot, DepotPin: valueOf(words, wordDepotPin),
		DepotSecret: secret.FromString(valueOf(words, wordDepotSecret))}
	validPlane := planeErr == nil && isPin(s.CAPin)
	validDepot := depotErr == nil && isPin(s.DepotPin) && !s.DepotSecret.Empty()
	if !validPlane || !validDepot {
		return nil, errMalformed
	}
	return s, nil
}

func isPin(s string) bool { return teamlist.Digest(s).Valid() }
