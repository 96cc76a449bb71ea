package teamlist

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"filippo.io/age"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	kindList  = "list"
	maxNumber = 1 << 40
)

// List says who is in the team.
type List struct {
	DocumentKind string `json:"kind"`
	// TeamID names the team in file names, and for agents and depots that know no chain. It proves nothing.
	TeamID        string `json:"team"`
	VersionNumber int64  `json:"number"` // one more than the highest number in PreviousDigests
	// FirstDigest and PreviousDigests are empty in the first list.
	FirstDigest     Digest   `json:"first,omitempty"`
	PreviousDigests []Digest `json:"previous,omitempty"`
	// UpgradesLegacyDigest is the digest of the last list of a team that began without a chain. Only a first list can have it.
	UpgradesLegacyDigest string `json:"upgrades,omitempty"`
	// LegacyAdditions are those that the members of such a team had made. They count as if their signers had signed them.
	LegacyAdditions   []KeyAddition `json:"additions,omitempty"`
	SignerFingerprint string        `json:"signer"` // a fingerprint; the digest covers it
	// TeamAgeKey is the team's public age key.
	TeamAgeKey string `json:"key"`
	// DirectoryCarrier is empty until the team is upgraded. Machines and older depots skip it, and still follow the chain.
	DirectoryCarrier Carrier `json:"carrier,omitempty"`
	// DirectoryAgeKey is the public age key that seals the directory in the depot. Limited keys get its private
	// key too. It is set with CarrierDepot, and changes together with TeamAgeKey.
	DirectoryAgeKey string `json:"directory_key,omitempty"`
	Roster
}

// Carrier says what brings a team's directory to its members.
type Carrier string

// The carriers of an upgraded team.
const (
	CarrierGit   Carrier = "git"
	CarrierDepot Carrier = "depot"
)

// RequiresNewerCLI reports whether older command lines refuse the team, so that it can use what they would misread.
func (l *List) RequiresNewerCLI() bool { return l.DirectoryCarrier != "" }

// Roster is the part of a list that an administrator edits.
type Roster struct {
	Members    []Member    `toml:"member" json:"members"`
	FormerKeys []FormerKey `toml:"former,omitempty" json:"former,omitempty"`
	// ReturnedFingerprints has the fingerprints of the keys that were removed, and were then added again.
	ReturnedFingerprints []string `toml:"returned,omitempty" json:"returned,omitempty"`
	// KeptOutsideKeys has the fingerprints of keys outside the team that an administrator has decided to leave where they are.
	// That gives them no right.
	KeptOutsideKeys []string `toml:"-" json:"kept,omitempty"`
}

// Member is a person or a job.
type Member struct {
	Name  string   `toml:"name" json:"name"`
	Admin bool     `toml:"admin,omitempty" json:"admin,omitempty"`
	Keys  []string `toml:"keys" json:"keys"` // lines as in a file of signers
}

// FormerKey is a key that an administrator has removed from the team.
type FormerKey struct {
	MemberName  string    `toml:"name" json:"name"`
	Fingerprint string    `toml:"fingerprint" json:"fingerprint"`
	RemovedAt   time.Time `toml:"at" json:"at"`
}

// Clone returns a copy that shares nothing with r.
func (r Roster) Clone() Roster {
	r.Members = slices.Clone(r.Members)
	r.FormerKeys = slices.Clone(r.FormerKeys)
	r.ReturnedFingerprints = slices.Clone(r.ReturnedFingerprints)
	r.KeptOutsideKeys = slices.Clone(r.KeptOutsideKeys)
	for i := range r.Members {
		r.Members[i].Keys = slices.Clone(r.Members[i].Keys)
	}
	return r
}

// Member returns the member with this name, or nil.
func (r *Roster) Member(name string) *Member {
	i := slices.IndexFunc(r.Members, func(m Member) bool { return m.Name == name })
	if i < 0 {
		return nil
	}
	return &r.Members[i]
}

// IsFormerKey reports whether an administrator has removed the key.
func (r *Roster) IsFormerKey(fingerprint string) bool {
	return slices.ContainsFunc(r.FormerKeys, func(f FormerKey) bool { return f.Fingerprint == fingerprint })
}

// Key is a key that counts in a team. Its comment is the name of its member.
type Key struct {
	wire.Signer
	Admin     bool   `json:"Admin"`     // it may sign the next list
	AddedWith string `json:"AddedWith"` // the fingerprint of the key that added it; empty for a key of the list
}

// SignerFileLine returns the key as a line of Member.Keys.
func (k Key) SignerFileLine() string {
	return strings.TrimSpace(string(signerfile.Format([]wire.Signer{k.Signer})))
}

// ParseSignerLine parses one line of a file of signers.
func ParseSignerLine(line string) (wire.Signer, error) {
	keys, _, err := signerfile.Parse([]byte(line))
	if err != nil || len(keys) != 1 || strings.ContainsAny(line, "\r\n") {
		return wire.Signer{}, errors.New("a key is not an SSH public key")
	}
	return keys[0], nil
}

// Keys returns the keys of a roster that has passed Check.
func (r *Roster) Keys() []Key {
	var keys []Key
	for _, m := range r.Members {
		for _, line := range m.Keys {
			signer, _ := ParseSignerLine(line) // Check has parsed it
			signer.Comment = m.Name
			keys = append(keys, Key{Signer: signer, Admin: m.Admin && signer.Kind() == wire.SignerFull})
		}
	}
	return keys
}

// FindKey returns the key with this fingerprint.
func FindKey(keys []Key, fingerprint string) (Key, bool) {
	i := slices.IndexFunc(keys, func(k Key) bool { return k.Fingerprint == fingerprint })
	if i < 0 {
		return Key{}, false
	}
	return keys[i], true
}

// Check returns an error if a roster is malformed, or has no administrator.
func (r *Roster) Check() error { return r.checkUsingCache(keyParseCache{}) }

// keyParseCache has the results of ParseSignerLine by line, because each list of a chain repeats most lines.
type keyParseCache map[string]wire.Signer

func (p keyParseCache) parse(line string) (wire.Signer, error) {
	if key, known := p[line]; known {
		return key, nil
	}
	key, err := ParseSignerLine(line)
	if err == nil {
		p[line] = key
	}
	return key, err
}

func (r *Roster) checkUsingCache(keys keyParseCache) error {
	seen := map[string]bool{} // names and fingerprints
	for _, f := range r.FormerKeys {
		if wire.CheckName(f.MemberName) != nil || !wire.IsFingerprint(f.Fingerprint) {
			return fmt.Errorf("the former member %q is malformed", f.MemberName)
		}
		seen[f.Fingerprint] = true
	}

	hasAdmin := false
	for _, m := range r.Members {
		if wire.CheckName(m.Name) != nil || seen[m.Name] || len(m.Keys) == 0 {
			return fmt.Errorf("the member %q has an invalid name, appears twice or has no key", m.Name)
		}

		seen[m.Name] = true
		for _, line := range m.Keys {
			key, err := keys.parse(line)
			if err != nil {
				return fmt.Errorf("%s: %w", m.Name, err)
			}
			if seen[key.Fingerprint] {
				return fmt.Errorf("the key %s appears twice", key.Fingerprint)
			}
			seen[key.Fingerprint] = true
			if m.Admin && key.Kind() == wire.SignerFull {
				hasAdmin = true
			}
		}
	}

	if slices.ContainsFunc(slices.Concat(r.ReturnedFingerprints, r.KeptOutsideKeys), func(f string) bool { return !wire.IsFingerprint(f) }) {
		return errors.New("the member list contains a malformed fingerprint for a returned or kept key")
	}
	if !hasAdmin {
		return errors.New("the team would have no administrator")
	}

	return nil
}

// IsTeamID reports whether a text can be a List.TeamID, which is a result of crypto/rand.Text.
func IsTeamID(id string) bool {
	return len(id) == 26 && strings.Trim(id, "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567") == ""
}

func (l *List) check(keys keyParseCache) error {
	//lint:ignore SA1019 released programs accept only X25519 keys
	_, keyErr := age.ParseX25519Recipient(l.TeamAgeKey)
	switch {
	case l.DocumentKind != kindList:
		return fmt.Errorf("it has the unexpected kind %.64q", l.DocumentKind)
	case !IsTeamID(l.TeamID):
		return errors.New("its team ID is malformed")
	case l.VersionNumber < 1 || l.VersionNumber > maxNumber:
		return fmt.Errorf("its number %d is out of range", l.VersionNumber)
	case keyErr != nil:
		return errors.New("the team's key is not an age key")
	}

	return l.checkUsingCache(keys)
}

// SignedList is a list whose signature is correct.
type SignedList struct {
	List
	Digest Digest
	File   SignedFile

	adminFingerprints []string // fingerprints
}

// IsAdmin reports whether the key may sign a list that follows this one.
func (s *SignedList) IsAdmin(fingerprint string) bool {
	return slices.Contains(s.adminFingerprints, fingerprint)
}

// parseSignedList parses a file that "signer" has signed.
func parseSignedList(f SignedFile, signer string, keys keyParseCache) (*SignedList, error) {
	list, err := parse[List](f)
	if err != nil {
		return nil, err
	}

	if err := list.check(keys); err != nil {
		return nil, err
	}
	if list.SignerFingerprint != signer {
		return nil, errors.New("it was not signed by the signer that it specifies")
	}

	s := &SignedList{List: list, Digest: f.TextDigest(), File: f}
	for _, m := range list.Members {
		for _, line := range m.Keys {
			if key := keys[line]; m.Admin && key.Kind() == wire.SignerFull {
				s.adminFingerprints = append(s.adminFingerprints, key.Fingerprint)
			}
		}
	}

	return s, nil
}

// VerifyAndParseList verifies and parses one list, without the lists before it. The caller must have a reason to trust the file's
// digest or its signer.
func VerifyAndParseList(f SignedFile) (*SignedList, error) {
	signer, err := f.VerifySignature()
	if err != nil {
		return nil, err
	}
	return parseSignedList(f, signer, keyParseCache{})
}

// FirstListDigest returns the digest of the team's first list.
func (s *SignedList) FirstListDigest() Digest {
	if s.FirstDigest == "" {
		return s.Digest
	}
	return s.FirstDigest
}

// SignList signs the list that follows all of "previous", and sets the fields that say so. For a first list, the caller
// sets TeamID and VersionNumber.
func SignList(list List, key SigningKey, previous ...*SignedList) (*SignedList, error) {
	signer, err := fingerprintOf(key)
	if err != nil {
		return nil, err
	}

	list.DocumentKind = kindList
	list.SignerFingerprint = signer
	for _, p := range previous {
		if !p.IsAdmin(signer) {
			return nil, fmt.Errorf("the key %s does not belong to an administrator in member list %d", signer, p.VersionNumber)
		}
		list.TeamID = p.TeamID
		list.FirstDigest = p.FirstListDigest()
		list.VersionNumber = max(list.VersionNumber, p.VersionNumber+1)
		list.PreviousDigests = append(list.PreviousDigests, p.Digest)
	}

	if err := list.check(keyParseCache{}); err != nil {
		return nil, err
	}

	list.trimFormerKeysToFit(previous)
	f, err := signJSON(list, key)
	if err != nil {
		return nil, err
	}

	return VerifyAndParseList(f)
}
