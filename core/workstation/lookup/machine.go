// Package lookup finds machines by name or label, and checks the plane's answers against the links and the signed labels.
//
// The package must not know the command line.
package lookup

import (
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
)

// Machine is one of the machines on which a command runs.
type Machine struct {
	ID, Name string
	// Link holds the SSH destination. It is nil if there is no link on this workstation.
	Link *localstate.Link
	// SkipErr, if set, says why the command must do nothing on the machine. The machine counts as failed.
	SkipErr error
	// UsesRelay means that the command will use a relayed connection, because the machine has no link.
	UsesRelay bool
	// Unjoined means that the machine was looked up by name, and has not used its admission yet.
	Unjoined bool
	// WasPresent means that the plane reported the machine as present when it was looked up by name.
	WasPresent bool
}

// DisplayName returns the machine's printable name, or its ID if it has no name.
func (m Machine) DisplayName() string {
	if m.Name == "" {
		return printable.Line(m.ID)
	}
	return printable.Line(m.Name)
}

// WithIDAndName adds this machine's ID and name to a JSON document. See phrase.WithMachineRef.
func (m Machine) WithIDAndName(doc any) any { return phrase.WithMachineRef(m.ID, m.Name, doc) }

// IDs returns the IDs of the machines.
func IDs(machines []Machine) []string {
	ids := make([]string, len(machines))
	for i, m := range machines {
		ids[i] = m.ID
	}
	return ids
}

// WithLinks returns the machines together with the links that this workstation has for them.
func WithLinks(p *localstate.Plane, rows []wire.MachineSortKey) ([]Machine, error) {
	links, err := p.Links().All()
	if err != nil {
		return nil, err
	}

	by := make(map[string]*localstate.Link, len(links))
	for i := range links {
		by[links[i].MachineID] = &links[i]
	}

	out := make([]Machine, len(rows))
	for i, m := range rows {
		out[i] = Machine{ID: m.ID, Name: m.Name, Link: by[m.ID]}
	}

	return out, nil
}
