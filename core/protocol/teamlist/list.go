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
	Kind string `json:"kind"`
	// Team names the team in file names, and for agents and depots that know no chain. It proves nothing.
	Team   string `json:"team"`
	Number int64  `json:"number"` // one more than the highest number in Previous
	// First and Previous are empty in the first list.
	First    Digest   `json:"first,omitempty"`
	Previous []Digest `json:"previous,omitempty"`
	// Upgrades is the digest of the last list of a team that began without a chain. Only a first list can have it.
	Upgrades string `json:"upgrades,omitempty"`
	// Additions are those that the members of such a team had made. They count as if their signers had signed them.
	Additions []Addition `json:"additions,omitempty"`
	Signer    string     `json:"signer"` // a fingerprint; the digest covers it
	// Key is the team's public age key.
	Key string `json:"key"`
	// Carrier is empty until the team is upgraded. Machines and older depots skip it, and still follow the chain.
	Carrier Carrier `json:"carrier,omitempty"`
	// DirectoryKey is the public age key that seals the directory in the depot. Limited keys get its private
	// key too. It is set with CarrierDepot, and changes together with Key.
	DirectoryKey string `json:"directory_key,omitempty"`
	Roster
}

// Carrier says what brings a team's directory to its members.
type Carrier string

// The carriers of an upgraded team.
const (
	CarrierGit   Carrier = "git"
	CarrierDepot Carrier = "depot"
)

// Upgraded reports whether older command lines refuse the team, so that it can use what they would misread.
func (l *List) Upgraded() bool { return l.Carrier != "" }

// Roster is the part of a list that an administrator edits.
type Roster struct {
	Members []Member    `toml:"member" json:"members"`
	Former  []FormerKey `toml:"former,omitempty" json:"former,omitempty"`
	// Returned has the fingerprints of the keys that were removed, and were then added again.
	Returned []string `toml:"returned,omitempty" json:"returned,omitempty"`
	// Kept has the fingerprints of keys outside the team that an administrator has decided to leave where they are.
	// That gives them no right.
	Kept []string `toml:"-" json:"kept,omitempty"`
}

// Member is a person or a job.
type Member struct {
	Name  string   `toml:"name" json:"name"`
	Admin bool     `toml:"admin,omitempty" json:"admin,omitempty"`
	Keys  []string `toml:"keys" json:"keys"` // lines as in a file of signers
}

// FormerKey is a key that an administrator has removed from the team.
type FormerKey struct {
	Name        string    `toml:"name" json:"name"`
	Fingerprint string    `toml:"fingerprint" json:"fingerprint"`
	At          time.Time `toml:"at" json:"at"`
}

// Clone returns a copy that shares nothing with r.
func (r Roster) Clone() Roster {
	r.Members = slices.Clone(r.Members)
	r.Former = slices.Clone(r.Former)
	r.Returned = slices.Clone(r.Returned)
	r.Kept = slices.Clone(r.Kept)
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

// IsFormer reports whether an administrator has removed the key.
func (r *Roster) IsFormer(fingerprint string) bool {
	return slices.ContainsFunc(r.Former, func(f FormerKey) bool { return f.Fingerprint == fingerprint })
}

// Key is a key that counts in a team. Its comment is the name of its member.
type Key struct {
	wire.Signer
	Admin     bool   `json:"Admin"`     // it may sign the next list
	AddedWith string `json:"AddedWith"` // the fingerprint of the key that added it; empty for a key of the list
}

// Line returns the key as a line of Member.Keys.
func (k Key) Line() string {
	return strings.TrimSpace(string(signerfile.Format([]wire.Signer{k.Signer})))
}

// ParseKey parses one line of a file of signers.
func ParseKey(line string) (wire.Signer, error) {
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
			signer, _ := ParseKey(line) // Check has parsed it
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
func (r *Roster) Check() error { return r.checkWith(parsedKeys{}) }

// parsedKeys has the results of ParseKey by line, because each list of a chain repeats most lines.
type parsedKeys map[string]wire.Signer

func (p parsedKeys) parse(line string) (wire.Signer, error) {
	if key, known := p[line]; known {
		return key, nil
	}
	key, err := ParseKey(line)
	if err == nil {
		p[line] = key
	}
	return key, err
}

func (r *Roster) checkWith(keys parsedKeys) error {
	seen := map[string]bool{} // names and fingerprints
	for _, f := range r.Former {
		if wire.CheckName(f.Name) != nil || !wire.IsFingerprint(f.Fingerprint) {
			return fmt.Errorf("the former member %q is malformed", f.Name)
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
			hasAdmin = hasAdmin || (m.Admin && key.Kind() == wire.SignerFull)
		}
	}

	if slices.ContainsFunc(slices.Concat(r.Returned, r.Kept), func(f string) bool { return !wire.IsFingerprint(f) }) {
		return errors.New("the member list contains a malformed fingerprint for a returned or kept key")
	}
	if !hasAdmin {
		return errors.New("the team would have no administrator")
	}

	return nil
}

// IsTeamID reports whether a text can be a List.Team, which is a result of crypto/rand.Text.
func IsTeamID(id string) bool {
	return len(id) == 26 && strings.Trim(id, "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567") == ""
}

func (l *List) check(keys parsedKeys) error {
	//lint:ignore SA1019 released programs accept only X25519 keys
	_, keyErr := age.ParseX25519Recipient(l.Key)
	switch {
	case l.Kind != kindList:
		return fmt.Errorf("it has the unexpected kind %.64q", l.Kind)
	case !IsTeamID(l.Team):
		return errors.New("its team ID is malformed")
	case l.Number < 1 || l.Number > maxNumber:
		return fmt.Errorf("its number %d is out of range", l.Number)
	case keyErr != nil:
		return errors.New("the team's key is not an age key")
	}

	return l.checkWith(keys)
}

// SignedList is a list whose signature is correct.
type SignedList struct {
	List
	Digest Digest
	File   File

	admins []string // fingerprints
}

// IsAdmin reports whether the key may sign a list that follows this one.
func (s *SignedList) IsAdmin(fingerprint string) bool { return slices.Contains(s.admins, fingerprint) }

// openList parses a file that "signer" has signed.
func openList(f File, signer string, keys parsedKeys) (*SignedList, error) {
	list, err := parse[List](f)
	if err != nil {
		return nil, err
	}

	if err := list.check(keys); err != nil {
		return nil, err
	}
	if list.Signer != signer {
		return nil, errors.New("it was not signed by the signer that it specifies")
	}

	s := &SignedList{List: list, Digest: f.Digest(), File: f}
	for _, m := range list.Members {
		for _, line := range m.Keys {
			if key := keys[line]; m.Admin && key.Kind() == wire.SignerFull {
				s.admins = append(s.admins, key.Fingerprint)
			}
		}
	}

	return s, nil
}

// Open verifies and parses one list, without the lists before it. The caller must have a reason to trust the file's
// digest or its signer.
func Open(f File) (*SignedList, error) {
	signer, err := f.Signer()
	if err != nil {
		return nil, err
	}
	return openList(f, signer, parsedKeys{})
}

// TeamDigest returns the digest of the team's first list.
func (s *SignedList) TeamDigest() Digest {
	if s.First == "" {
		return s.Digest
	}
	return s.First
}

// SignList signs the list that follows all of "previous", and sets the fields that say so. For a first list, the caller
// sets Team and Number.
func SignList(list List, key SigningKey, previous ...*SignedList) (*SignedList, error) {
	signer, err := fingerprintOf(key)
	if err != nil {
		return nil, err
	}

	list.Kind = kindList
	list.Signer = signer
	for _, p := range previous {
		if !p.IsAdmin(signer) {
			return nil, fmt.Errorf("the key %s does not belong to an administrator in member list %d", signer, p.Number)
		}
		list.Team = p.Team
		list.First = p.TeamDigest()
		list.Number = max(list.Number, p.Number+1)
		list.Previous = append(list.Previous, p.Digest)
	}

	if err := list.check(parsedKeys{}); err != nil {
		return nil, err
	}

	list.forgetOldestRemovals(previous)
	f, err := signJSON(list, key)
	if err != nil {
		return nil, err
	}

	return Open(f)
}
