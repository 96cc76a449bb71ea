package fanout

import (
	"context"
	"fmt"
	"strings"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/operator"
)

// Find resolves a MACHINE argument to a machine.
type Find func(ctx context.Context, c *command.Call, word string) (Machine, error)

// WithLinks returns the machines together with the links that this computer has for them.
func WithLinks(p *operator.Plane, rows []wire.MachinePlace) ([]Machine, error) {
	links, err := p.Links()
	if err != nil {
		return nil, err
	}
	by := make(map[string]*operator.Link, len(links))
	for i := range links {
		by[links[i].Machine] = &links[i]
	}
	out := make([]Machine, len(rows))
	for i, m := range rows {
		out[i] = Machine{ID: m.ID, Name: m.Name, Link: by[m.ID]}
	}
	return out, nil
}

// Linked resolves a MACHINE argument, first in the local links and then at the plane. An exact match in either place
// has priority over a prefix match. If the plane does not answer, Linked refuses a prefix match, because the argument
// may be the full name of another machine that only the plane knows.
func Linked(ctx context.Context, c *command.Call, word string) (Machine, error) {
	p, err := operator.PlaneWithLink(c, word)
	if err != nil {
		return Machine{}, err
	}
	l, found, err := p.FindLink(word, true)
	if err != nil {
		return Machine{}, err
	}
	if found && l.Machine != word {
		return ofLink(l), checkRecorded(ctx, c, l)
	}
	if found {
		return ofLink(l), nil
	}
	l, found, several := p.FindLink(word, false)
	begins := found || several != nil
	_, client, err := operator.Connect(c)
	if err != nil {
		if begins {
			return Machine{}, unsure(word, l, several, err)
		}
		return Machine{}, unlinked(word, p, err)
	}
	defer client.Close()
	m, err := AtPlane(ctx, client, word, begins)
	switch f := fault.Of(err); {
	case err == nil:
		return withLink(p, m), nil
	case ctx.Err() != nil:
		return Machine{}, ctx.Err()
	case several != nil && f.Exit == fault.NotFound:
		return Machine{}, several
	case found && f.Exit == fault.NotFound:
		return ofLink(l), nil
	case begins:
		return Machine{}, unsure(word, l, several, err)
	case f.Exit == fault.NotFound || f.Exit == fault.Usage:
		return Machine{}, err
	}
	return Machine{}, unlinked(word, p, err)
}

// unlinked returns the error for a name that matches no link and could not be looked up at the plane.
func unlinked(word string, p *operator.Plane, err error) error {
	links, _ := p.Links() // the caller has read them
	names := make([]string, len(links))
	for i, l := range links {
		names[i] = l.Name
	}
	f := fault.Of(err)
	return fault.New(fault.NotFound, "no_destination", "no SSH destination is known for %s: %s", printable.Line(word), f.Msg).
		WithHint("%s", didYouMean(word, names, f.Hint))
}

// unsure returns the error for an abbreviated machine name that could not be checked with the plane.
func unsure(word string, l operator.Link, several, err error) error {
	if several != nil {
		return several
	}
	f := fault.Of(err)
	return fault.New(f.Exit, f.Code, "%[1]q may be short for %[2]s, but fleet cannot ask the plane whether another machine is named %[1]q: %[3]s",
		word, ofLink(l).Label(), f.Msg).WithHint("use the full name: %s", ofLink(l).Label())
}

func ofLink(l operator.Link) Machine { return Machine{ID: l.Machine, Name: l.Name, Link: &l} }

// LinkedExactly is like Linked, but for commands that cannot be undone. It requires a full name or ID. Names are
// checked with the plane, because the locally stored name may be outdated.
func LinkedExactly(ctx context.Context, c *command.Call, word string) (Machine, error) {
	p, err := operator.PlaneWithLink(c, word)
	if err != nil {
		return Machine{}, err
	}
	l, found, err := p.FindLink(word, true)
	if err != nil {
		return Machine{}, err
	}
	if found && l.Machine == word {
		return ofLink(l), nil
	}
	_, client, err := operator.Connect(c)
	if err != nil {
		if found {
			return Machine{}, err
		}
		return Machine{}, unlinked(word, p, err)
	}
	defer client.Close()
	m, err := AtPlane(ctx, client, word, true)
	switch f := fault.Of(err); {
	case found && err == nil && m.ID != l.Machine:
		// The linked machine was renamed, and another machine has its old name.
		return Machine{}, fault.New(fault.Usage, "ambiguous", "%q is ambiguous: the plane uses this name for machine %s, but this computer uses it for machine %s", word, m.ID, l.Machine).
			WithHint("use the ID")
	case found && (err == nil || f.Exit == fault.NotFound):
		return ofLink(l), nil
	case found:
		return Machine{}, err
	case err == nil:
		return withLink(p, m), nil
	case ctx.Err() != nil:
		return Machine{}, ctx.Err()
	case f.Code == wire.CodeNotFound:
		return Machine{}, f.WithHint("%s\nto remove the agent of a deleted machine, run fleet uninstall ACCOUNT@HOST", f.Hint)
	case f.Exit == fault.NotFound || f.Exit == fault.Usage:
		return Machine{}, err
	}
	return Machine{}, unlinked(word, p, err)
}

// withLink combines a machine record with the machine's link, if there is one. It uses the name from the
// record, because the link's name may be outdated.
func withLink(p *operator.Plane, m wire.Machine) Machine {
	out := Machine{ID: m.ID, Name: m.Name}
	if l, found, _ := p.Link(m.ID); found { // the caller has read the links
		out.Link = &l
	}
	return out
}

// AtPlane looks up a machine at the plane by ID or name. Unless "exact" is set, a unique prefix also matches.
func AtPlane(ctx context.Context, p *planeclient.Client, word string, exact bool) (wire.Machine, error) {
	if m, ok := fromBatch(ctx, p, word, exact); ok {
		return m, nil
	}
	var none wire.Machine
	if wire.IsMachineID(word) {
		return p.Machine(ctx, word)
	}
	if err := CheckWord(word); err != nil {
		return none, err
	}
	found, err := p.Machines(ctx, wire.MachineFilter{Match: word})
	if err != nil {
		return none, err
	}
	var fit []wire.Machine
	for _, m := range found.Machines {
		if m.ID == word || m.Name == word || !exact && (strings.HasPrefix(m.ID, word) || strings.HasPrefix(m.Name, word)) {
			fit = append(fit, m)
		}
	}
	switch len(fit) {
	case 1:
		return fit[0], nil
	case 0:
		err := NoMachine(word, found.Similar)
		if len(found.Machines) > 0 {
			err = err.WithHint("this command does not accept an abbreviated name; use the exact name or the ID")
		}
		return none, err
	}
	names := make([]string, 0, len(fit))
	for _, m := range fit {
		names = append(names, fmt.Sprintf("%s (%s)", printable.Line(m.Name), m.ID))
	}
	if found.More > 0 {
		names = append(names, fmt.Sprintf("and %d more", found.More))
	}
	return none, fault.New(fault.Usage, "ambiguous", "%q matches %d machines: %s", word, len(fit)+found.More, strings.Join(names, ", "))
}

// NoMachine returns the error for a name or ID that matches no machine. "similar" holds the plane's
// suggestions.
func NoMachine(word string, similar []string) *fault.Error {
	return fault.New(fault.NotFound, wire.CodeNotFound, "no machine %q", word).WithHint("%s", didYouMean(word, similar, "fleet ls lists the machines"))
}
