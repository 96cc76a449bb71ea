package teamdir

import (
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/teamlist"
)

// Header begins every signed text. It binds the text to one team and one purpose.
type Header struct {
	Kind string `toml:"kind,omitempty" json:"kind"`
	Team string `toml:"team,omitempty" json:"team"`
	// List is the number of the list that was in force at the time of signing. It is 0 in a List.
	List int64 `toml:"list,omitzero" json:"list,omitempty"`
	// Number counts the changes of the text's subject. For Settings and a Machine, it begins again with each list, so
	// a person who has left cannot have used up the numbers.
	Number int64 `toml:"number,omitzero" json:"number"`
}

// Before reports whether h is an earlier version of the same subject than "other".
func (h Header) Before(other Header) bool {
	return h.List < other.List || (h.List == other.List && h.Number < other.Number)
}

// Values of Header.Kind.
const (
	KindList     = "members"
	KindSettings = "settings"
	KindMachine  = "machine"
	KindKey      = "key"
	KindComputer = "computer"
)

// List says who is in the team. An administrator of the previous list signs it.
type List struct {
	Header
	Previous string `toml:"previous,omitempty" json:"previous,omitempty"` // the SHA-256 of the previous list's text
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
	Plane string `toml:"plane,omitempty" json:"plane"`
	Pin   string `toml:"pin,omitempty" json:"pin"` // as for --ca-pin
	// AuthorizedKeys makes every machine keep the members' keys in authorized_keys, also a new one.
	AuthorizedKeys bool   `toml:"authorized_keys,omitempty" json:"authorized_keys,omitempty"`
	Depot          *Depot `toml:"depot,omitempty" json:"depot,omitempty"`
}

// Depot has the fields of a depot.Location.
type Depot struct {
	URL    string `toml:"url" json:"url"`
	Pin    string `toml:"pin,omitempty" json:"pin,omitempty"`
	Bucket string `toml:"bucket,omitempty" json:"bucket,omitempty"`
	Prefix string `toml:"prefix,omitempty" json:"prefix,omitempty"`
	Region string `toml:"region,omitempty" json:"region,omitempty"`
}

// Place returns the depot as package depot names it.
func (d Depot) Place() depot.Location { return depot.Location(d) }

// Addition is a further SSH key of a person, or the age key of one of the person's computers. The person signs it.
type Addition struct {
	Header
	Person string `toml:"person" json:"person"`
	Key    string `toml:"key" json:"key"`
}

// Person is a member with the additions that are valid.
type Person struct {
	Name    string   `json:"name"`
	Admin   bool     `json:"admin"`
	Keys    []Key    `json:"keys"`
	Readers []string `json:"readers,omitempty"` // the public age keys of the person's computers
}

// Key is an SSH key of a Person.
type Key struct {
	Fingerprint string `json:"fingerprint"`
	Line        string `json:"line"` // as in a file of signers
	// Limited is true if the line narrows the key. Such a key signs nothing in the directory.
	Limited bool `json:"limited,omitempty"`
	// AddedWith is the fingerprint of the person's key that signed this one. It is empty for a key of the List.
	AddedWith string `json:"added_with,omitempty"`
}
