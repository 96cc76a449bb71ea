package fanout

import (
	"context"
	"maps"
	"slices"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// FindUndisputedMachine is like lookup.FindAtPlane with abbreviations, but refuses a name that a link uses for another machine.
func FindUndisputedMachine(ctx context.Context, c *factory.Call, client *planeclient.Client, word string) (wire.Machine, error) {
	m, err := lookup.FindAtPlane(ctx, client, word, false)
	if err != nil {
		return m, err
	}

	if m.Name != word {
		PrintPrefixMatch(c.Call, word, lookup.Machine{ID: m.ID, Name: m.Name})
		return m, nil
	}

	p, err := c.Factory.Plane()
	if err != nil {
		return m, err
	}

	if stored, _ := lookup.FindLinkedOrRelayed(p, word); stored.Link != nil && stored.ID != m.ID {
		if p, _, err = c.Factory.FindStoredMachine(word); err != nil { // a colleague may have moved the name
			return m, err
		}
	}

	return m, lookup.CheckNameAgainstLinks(ctx, p, client, word, m)
}

// checkRecordedNameDispute is lookup.CheckLinkNameAtPlane for a command that does not need the plane.
func checkRecordedNameDispute(ctx context.Context, c *factory.Call, l localstate.Link) error {
	p, err := c.Factory.Plane()
	if err != nil {
		return err
	}

	dispute := lookup.CheckRecordedDispute(p, l)
	if dispute == nil {
		return nil
	}

	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return dispute
	}

	return lookup.CheckLinkNameAtPlane(ctx, p, client, l)
}

// NameDisputeCheck finds disputed names in a list of the plane's machines.
type NameDisputeCheck struct {
	planeState     *localstate.Plane
	idByLinkName   map[string]string // machine IDs by the names of their links
	linkNameByID   map[string]string // the names of links by machine ID
	renamedAtPlane map[string]bool   // link names whose machine has another name at the plane
	rivalIDByName  map[string]string // by link name, the ID of another machine that has this name at the plane
}

// NewNameDisputeCheck returns a NameDisputeCheck for the plane's links.
func NewNameDisputeCheck(p *localstate.Plane) *NameDisputeCheck {
	n := &NameDisputeCheck{planeState: p, idByLinkName: map[string]string{}, linkNameByID: map[string]string{},
		renamedAtPlane: map[string]bool{}, rivalIDByName: map[string]string{}}
	links, _ := p.Links().All() // unreadable links lead no command anywhere
	for _, l := range links {
		n.idByLinkName[l.MachineName] = l.MachineID
		n.linkNameByID[l.MachineID] = l.MachineName
	}
	return n
}

// CompareWithLinks compares one machine of the list with the links.
func (n *NameDisputeCheck) CompareWithLinks(m *wire.Machine) {
	if name := n.linkNameByID[m.ID]; name != "" && name != m.Name {
		n.renamedAtPlane[name] = true
	}
	if id := n.idByLinkName[m.Name]; id != "" && id != m.ID {
		n.rivalIDByName[m.Name] = m.ID
	}
}

// SaveAndPrintDisputes records the disputes that CompareWithLinks has found, and names them.
func (n *NameDisputeCheck) SaveAndPrintDisputes(ctx context.Context, c *command.Call) {
	found := map[string]localstate.NameDispute{}
	for _, name := range slices.Sorted(maps.Keys(n.renamedAtPlane)) {
		if other := n.rivalIDByName[name]; other != "" {
			found[name] = localstate.NameDispute{LinkedMachineID: n.idByLinkName[name], MachineIDAtPlane: other}
			c.Notef("fleet: the name %s refers to machine %s at the plane, but to machine %s on this workstation", name, other, n.idByLinkName[name])
		}
	}
	if len(found) > 0 {
		n.planeState.Links().UpdateNameDisputes(ctx, found) // the list is right, even if the state is read-only
	}
}
