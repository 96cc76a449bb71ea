package teamdir

import (
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/teamlist"
)

// Header starts every signed document. It names the team and the kind of document, so that a signature cannot be reused
// for another team or purpose.
type Header struct {
	Kind   string `toml:"kind,omitempty" json:"kind"`
	TeamID string `toml:"team,omitempty" json:"team"`
	// ListNumber is the number of the member list that was current when the document was signed. It is 0 in a member list
	// itself.
	ListNumber int64 `toml:"list,omitzero" json:"list,omitempty"`
	// SequenceNumber orders successive versions of the same thing. For settings and machines it restarts at 1 with each member
	// list, so that a member cannot block later changes by signing the maximum number before leaving.
	SequenceNumber int64 `toml:"number,omitzero" json:"number"`
}

// Before reports whether h is an older version than "other".
func (h Header) Before(other Header) bool {
	if h.ListNumber != other.ListNumber {
		return h.ListNumber < other.ListNumber
	}
	return h.SequenceNumber < other.SequenceNumber
}

// Values of Header.Kind.
const (
	KindList     = "members"
	KindSettings = "settings"
	KindMachine  = "machine"
	KindKey      = "key"
	KindComputer = "computer"
)

// List is a member list. It must be signed by someone who is an administrator in the previous list.
type List struct {
	Header
	PreviousDigest string `toml:"previous,omitempty" json:"previous,omitempty"` // the SHA-256 of the previous list's text
	teamlist.Roster
}

// Clone returns a copy that shares nothing with l.
func (l List) Clone() List {
	l.Roster = l.Roster.Clone()
	return l
}

// Settings names the team's plane and depot.
type Settings struct {
	Header
	PlaneURL   string `toml:"plane,omitempty" json:"plane"`
	PlaneCAPin string `toml:"pin,omitempty" json:"pin"` // as for --ca-pin
	// SyncAuthorizedKeys makes every machine, including those added later, keep the members' SSH keys in its
	// authorized_keys file.
	SyncAuthorizedKeys bool   `toml:"authorized_keys,omitempty" json:"authorized_keys,omitempty"`
	Depot              *Depot `toml:"depot,omitempty" json:"depot,omitempty"`
}

// Depot has the fields of a depot.Location.
type Depot struct {
	URL    string `toml:"url" json:"url"`
	Pin    string `toml:"pin,omitempty" json:"pin,omitempty"`
	Bucket string `toml:"bucket,omitempty" json:"bucket,omitempty"`
	Prefix string `toml:"prefix,omitempty" json:"prefix,omitempty"`
	Region string `toml:"region,omitempty" json:"region,omitempty"`
}

// Location converts d to a depot.Location.
func (d Depot) Location() depot.Location { return depot.Location(d) }

// KeyAddition is an extra SSH key, or a workstation's public age key, that a member adds for themselves and signs.
type KeyAddition struct {
	Header
	Person string `toml:"person" json:"person"`
	Key    string `toml:"key" json:"key"`
}

// Person is a member of the team, including the keys and workstations that they added for themselves.
type Person struct {
	Name          string   `json:"name"`              // the member's name
	Admin         bool     `json:"admin"`             // true if the member administers the team
	Keys          []Key    `json:"keys"`              // the member's SSH keys
	ReaderAgeKeys []string `json:"readers,omitempty"` // the public age keys of the user's workstations
}

// Key is an SSH key of a Person.
type Key struct {
	Fingerprint string `json:"fingerprint"` // the key's fingerprint, as ssh-keygen -l prints it
	SignerLine  string `json:"line"`        // as in a file of signers
	// Limited is true if SignerLine restricts what the key may do. A limited key cannot sign anything in the directory.
	Limited bool `json:"limited,omitempty"`
	// AddedWithFingerprint is set if the member added this key with fleet team add-key. It is the fingerprint of the key that
	// signed the addition.
	AddedWithFingerprint string `json:"added_with,omitempty"`
}
