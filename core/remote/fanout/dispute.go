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

// FindUndisputed is like AtPlane with abbreviations, but refuses a name that a link uses for another machine.
func FindUndisputed(ctx context.Context, c *factory.Call, client *planeclient.Client, word string) (wire.Machine, error) {
	m, err := lookup.AtPlane(ctx, client, word, false)
	if err != nil {
		return m, err
	}

	if m.Name != word {
		NoteFullName(c.Call, word, lookup.Machine{ID: m.ID, Name: m.Name})
		return m, nil
	}

	p, err := c.Factory.Plane()
	if err != nil {
		return m, err
	}

	if stored, _ := lookup.FromLocalState(p, word); stored.Link != nil && stored.ID != m.ID {
		if p, _, err = c.Factory.FindStoredMachine(word); err != nil { // a colleague may have moved the name
			return m, err
		}
	}

	return m, lookup.CheckPlaneName(ctx, p, client, word, m)
}

// checkRecordedDispute is CheckLinkName for a command that does not need the plane.
func checkRecordedDispute(ctx context.Context, c *factory.Call, l localstate.Link) error {
	p, err := c.Factory.Plane()
	if err != nil {
		return err
	}

	dispute := lookup.CheckRecordedDispute(p, l)
	if dispute == nil {
		return nil
	}

	_, client, err := c.Factory.Connect()
	if err != nil {
		return dispute
	}

	return lookup.CheckLinkName(ctx, p, client, l)
}

// NameCheck finds disputed names in a list of the plane's machines.
type NameCheck struct {
	plane         *localstate.Plane
	idByName      map[string]string // machine lookup.IDs by the names of their links
	nameByID      map[string]string // the names of links by machine ID
	renamed       map[string]bool   // link names whose machine has another name at the plane
	rivalIDByName map[string]string // by link name, the ID of another machine that has this name at the plane
}

// NewNameCheck returns a NameCheck for the plane's links.
func NewNameCheck(p *localstate.Plane) *NameCheck {
	n := &NameCheck{plane: p, idByName: map[string]string{}, nameByID: map[string]string{}, renamed: map[string]bool{}, rivalIDByName: map[string]string{}}
	links, _ := p.Links().All() // unreadable links lead no command anywhere
	for _, l := range links {
		n.idByName[l.Name] = l.Machine
		n.nameByID[l.Machine] = l.Name
	}
	return n
}

// Observe compares one machine of the list with the links.
func (n *NameCheck) Observe(m *wire.Machine) {
	if name := n.nameByID[m.ID]; name != "" && name != m.Name {
		n.renamed[name] = true
	}
	if id := n.idByName[m.Name]; id != "" && id != m.ID {
		n.rivalIDByName[m.Name] = m.ID
	}
}

// Report records the disputes that Observe has found, and names them.
func (n *NameCheck) Report(ctx context.Context, c *command.Call) {
	found := map[string]localstate.Dispute{}
	for _, name := range slices.Sorted(maps.Keys(n.renamed)) {
		if other := n.rivalIDByName[name]; other != "" {
			found[name] = localstate.Dispute{Linked: n.idByName[name], AtPlane: other}
			c.Notef("fleet: the name %s refers to machine %s at the plane, but to machine %s on this workstation", name, other, n.idByName[name])
		}
	}
	if len(found) > 0 {
		n.plane.Links().SetDisputes(ctx, found) // the list is right, even if the state is read-only
	}
}
