package factory

import (
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// FindStored opens the plane and calls lookup.Stored. It returns the plane even if the name is ambiguous.
func (f *Factory) FindStored(word string) (*localstate.Plane, lookup.Machine, error) {
	p, err := f.Plane()
	if err != nil {
		return nil, lookup.Machine{}, err
	}
	m, err := lookup.Stored(p, word)
	return p, m, err
}
