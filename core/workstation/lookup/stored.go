package lookup

import (
	"fleet.example/fleet/core/workstation/localstate"
)

// Stored resolves a full name or ID to a machine that has a link or a stored relay. It contacts no server. If there
// is no such machine, the result has no ID.
func Stored(p *localstate.Plane, word string) (Machine, error) {
	l, found, err := p.Links().Find(word, true)
	if err != nil {
		return Machine{}, err
	}
	if found {
		return OfLink(l), nil
	}

	var named []Machine
	for _, relay := range p.Relays().All() {
		if relay.Machine == word || relay.Pass.Name == word {
			named = append(named, Machine{ID: relay.Machine, Name: relay.Pass.Name})
		}
	}
	if len(named) != 1 {
		return Machine{}, nil
	}

	return named[0], nil
}

// OfLink returns the machine that a link leads to.
func OfLink(l localstate.Link) Machine {
	return Machine{ID: l.Machine, Name: l.Name, Link: &l}
}
