package fanout

import (
	"context"
	"errors"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// FindFunc resolves a MACHINE argument to a machine.
type FindFunc func(ctx context.Context, c *factory.Call, word string) (lookup.Machine, error)

// ResolveMachine resolves a MACHINE argument, first in the local links and then at the plane. An exact match in either place
// has priority over a prefix match. If the plane does not answer, ResolveMachine refuses a prefix match, because the argument
// may be the full name of another machine that only the plane knows.
func ResolveMachine(ctx context.Context, c *factory.Call, word string) (lookup.Machine, error) {
	m, err := resolveFromLinksOrPlane(ctx, c, word)
	if err == nil {
		PrintPrefixMatch(c.Call, word, m)
	}
	return m, err
}

// PrintPrefixMatch names the machine that a prefix stands for, before the command acts on it.
func PrintPrefixMatch(c *command.Call, word string, m lookup.Machine) {
	if word != m.Name && word != m.ID {
		c.Notef("fleet: %s matches %s", word, m.DisplayName())
	}
}

func resolveFromLinksOrPlane(ctx context.Context, c *factory.Call, word string) (lookup.Machine, error) {
	p, stored, err := findStoredOrFetchTeam(c.Factory, word)
	switch {
	case err != nil:
		return lookup.Machine{}, err
	case stored.Link != nil && stored.ID == word:
		return stored, nil
	case stored.Link != nil:
		return stored, checkRecordedNameDispute(ctx, c, *stored.Link)
	}

	l, found, several := p.Links().Find(word, lookup.RequiresExactMatch(ctx))
	begins := found || several != nil
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		if begins {
			return lookup.Machine{}, unverifiedPrefixError(word, l, several, err)
		}
		return lookup.Machine{}, noLinkLookupError(word, p, err)
	}

	m, err := lookup.FindAtPlane(ctx, client, word, begins)
	switch f := fault.Of(err); {
	case err == nil:
		return machineWithLocalLink(p, word, m)
	case ctx.Err() != nil:
		return lookup.Machine{}, ctx.Err()
	case errors.Is(err, lookup.ErrNameRetired):
		return lookup.Machine{}, err
	case several != nil && f.ExitStatus == fault.NotFound:
		return lookup.Machine{}, several
	case found && f.ExitStatus == fault.NotFound:
		return lookup.FromLink(l), nil
	case begins:
		return lookup.Machine{}, unverifiedPrefixError(word, l, several, err)
	case f.ExitStatus == fault.NotFound || f.ExitStatus == fault.Usage:
		return lookup.Machine{}, err
	}

	return lookup.Machine{}, noLinkLookupError(word, p, err)
}

// noLinkLookupError returns the error for a name that matches no link and could not be looked up at the plane.
func noLinkLookupError(word string, p *localstate.Plane, err error) error {
	links, _ := p.Links().All() // the caller has read them
	names := make([]string, len(links))
	for i, l := range links {
		names[i] = l.MachineName
	}
	f := fault.Of(err)
	f = fault.New(fault.NotFound, "no_destination", "no SSH destination is known for %s: %w", printable.Line(word), f).
		WithHint("%s", lookup.DidYouMean(word, names, f.Hint))
	return lookup.WithReplacedMachineHint(p, word, f)
}

// unverifiedPrefixError returns the error for an ID prefix that could not be checked with the plane.
func unverifiedPrefixError(word string, l localstate.Link, several, err error) error {
	if several != nil {
		return several
	}
	f := fault.Of(err)
	return fault.New(f.ExitStatus, f.Code, "%[1]q starts the ID of %[2]s, but fleet cannot ask the plane whether another machine is named %[1]q: %[3]s",
		word, lookup.FromLink(l).DisplayName(), f.Msg).WithHint("use the name: %s", lookup.FromLink(l).DisplayName())
}

// ResolveMachineExactly is like ResolveMachine, but for commands that cannot be undone. It requires a full name or ID. Names are
// checked with the plane, because the locally stored name may be outdated.
func ResolveMachineExactly(ctx context.Context, c *factory.Call, word string) (lookup.Machine, error) {
	p, stored, err := findStoredOrFetchTeam(c.Factory, word)
	if err != nil {
		return lookup.Machine{}, err
	}

	found := stored.Link != nil
	if found && stored.ID == word {
		return stored, nil
	}

	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		if found {
			return lookup.Machine{}, err
		}
		return lookup.Machine{}, noLinkLookupError(word, p, err)
	}

	m, err := lookup.FindAtPlane(ctx, client, word, true)
	switch f := fault.Of(err); {
	case found && err == nil && m.ID != stored.ID:
		// The linked machine was renamed, and another machine has its old name.
		return lookup.Machine{}, fault.New(fault.Usage, "ambiguous",
			"%q is ambiguous: the plane uses this name for machine %s, but this workstation uses it for machine %s", word, m.ID, stored.ID).
			WithHint("use the ID")
	case found && (err == nil || f.ExitStatus == fault.NotFound):
		return stored, nil
	case found:
		return lookup.Machine{}, err
	case err == nil:
		return machineWithLocalLink(p, word, m)
	case ctx.Err() != nil:
		return lookup.Machine{}, ctx.Err()
	case f.Code == wire.CodeNotFound:
		return lookup.Machine{}, f.WithHint("%s\nto remove the agent of a deleted machine, run fleet uninstall ACCOUNT@HOST", f.Hint)
	case f.ExitStatus == fault.NotFound || f.ExitStatus == fault.Usage:
		return lookup.Machine{}, err
	}

	return lookup.Machine{}, noLinkLookupError(word, p, err)
}

// machineWithLocalLink combines the plane's record for "word" with the machine's link, if there is one. It uses the name from the
// record, because the link's name may be outdated.
func machineWithLocalLink(p *localstate.Plane, word string, m wire.Machine) (lookup.Machine, error) {
	out := lookup.Machine{ID: m.ID, Name: m.Name, Unjoined: m.Admission != nil, WasPresent: m.Presence == wire.Present}
	if l, found, _ := p.Links().Get(m.ID); found { // the caller has read the links
		out.Link = &l
		return out, lookup.CheckNameAgainstTeam(p, word, m.ID)
	}
	return out, nil
}

// findStoredOrFetchTeam is like Factory.FindStoredMachine. If the machine has no link, it asks the depot whether a colleague has
// made one.
func findStoredOrFetchTeam(f *factory.Factory, word string) (*localstate.Plane, lookup.Machine, error) {
	p, m, err := f.FindStoredMachine(word)
	isKnownButUnusable := m.ID != "" && err != nil
	if m.Link != nil || isKnownButUnusable {
		return p, m, err
	}
	if p == nil || !p.Team().Mode().InDepot() { // there is no team to fetch
		return p, m, err
	}
	f.FetchTeamOnce()
	return f.FindStoredMachine(word)
}
