package batch

import (
	"context"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// ResolveMachineID resolves a MACHINE argument to an ID. If the argument is already an ID, it skips the lookup,
// which would fail for a deleted machine. For a prefix, it prints the full name.
func (f *Finder) ResolveMachineID(ctx context.Context, word string) (string, error) {
	if wire.IsMachineID(word) {
		return word, nil
	}
	m, err := resolveAtPlaneOrLocally(ctx, f.Plane, f.Client, word)
	if err == nil && word != m.Name {
		f.Progress.Notef("fleet: %s resolves to %s", word, m.DisplayName())
	}
	return m.ID, err
}

// resolveAtPlaneOrLocally resolves a MACHINE argument at the plane. A token that has only the scope "order" cannot look up
// machines. With such a token, the argument must be an exact name or ID that this workstation knows.
func resolveAtPlaneOrLocally(ctx context.Context, p *localstate.Plane, client *planeclient.Client, word string) (lookup.Machine, error) {
	l, addressed, local := p.MachineKeys().FindKnownMachine(word)
	// If this workstation knows the name, require an exact match, so that the plane cannot treat the name as a prefix of
	// another machine's name (R37).
	m, err := lookup.FindAtPlane(ctx, client, word, addressed || local != nil)
	if err == nil {
		return lookup.Machine{ID: m.ID, Name: m.Name}, lookup.CheckNameAgainstLinks(ctx, p, client, word, m)
	}
	if fault.Of(err).Code != wire.CodeForbidden {
		return lookup.Machine{ID: m.ID, Name: m.Name}, err
	}

	if !addressed && local == nil {
		l, addressed, local = p.Links().Find(word, true)
	}
	if !addressed && local == nil {
		local = fault.Of(err).WithSteps(remedy.Fix(
			"a token needs --scope read to look up machines; without that scope, use the exact name of a machine that is linked or was recorded with fleet host audience"))
	}

	return lookup.Machine{ID: l.MachineID, Name: l.MachineName}, local
}

// FindMachineCheckingName returns the machine that an argument names. Names come from the plane, so a compromised plane could
// reassign a name to another machine. FindMachineCheckingName therefore returns an error if this workstation knows the machine by
// another name.
func (f *Finder) FindMachineCheckingName(ctx context.Context, word string) (lookup.Machine, error) {
	stored, err := lookup.FindLinkedOrRelayed(f.Plane, word)
	if err != nil {
		return lookup.Machine{}, err
	}

	if stored.Link != nil {
		if word != stored.ID {
			err = lookup.CheckLinkNameAtPlane(ctx, f.Plane, f.Client, *stored.Link)
		}
		return stored, err
	}

	m, err := resolveAtPlaneOrLocally(ctx, f.Plane, f.Client, word)
	if err != nil {
		return m, err
	}

	return f.checkKnownName(word, m)
}

// CheckFoundName is FindMachineCheckingName for a machine that the caller has just found at the plane. Unless the word is an
// abbreviation, it does not ask the plane again.
func (f *Finder) CheckFoundName(ctx context.Context, word string, found lookup.Machine) (lookup.Machine, error) {
	if word != found.Name && word != found.ID {
		return f.FindMachineCheckingName(ctx, word)
	}

	if err := lookup.CheckNameAgainstLinks(ctx, f.Plane, f.Client, word, wire.Machine{ID: found.ID, Name: found.Name}); err != nil {
		return found, err
	}
	return f.checkKnownName(word, found)
}

// checkKnownName returns the plane's machine with its link, or an error if this workstation knows it by another name.
func (f *Finder) checkKnownName(word string, m lookup.Machine) (lookup.Machine, error) {
	a, err := f.Plane.MachineKeys().AudienceKey(m.ID)
	if err != nil {
		return m, err
	}

	known := a.MachineName
	if l, found, _ := f.Plane.Links().Find(m.ID, true); found {
		known = l.MachineName
		m.Link = &l
	}

	if known != "" && known != m.Name && word != m.ID {
		return m, fault.New(fault.Refused, "renamed", "machine %s is named %q on the plane, but %q on this workstation", m.ID, m.Name, known).
			WithSteps(remedy.Fix("if the machine was renamed, use its ID instead of its name"))
	}

	return m, nil
}
