package factory

import (
	"context"
	"errors"
	"net"
	"slices"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// HostArgument is a resolved HOST argument.
type HostArgument struct {
	Destination  string
	SSHFlags     sshconfig.Flags
	ServiceScope string // the scope of the machine's service, if the argument names a machine
	Sudo         bool   // that machine's link leads through sudo
}

// ResolveHostArgument resolves a HOST argument and its ssh flags without asking the plane. If the argument is the exact
// name or ID of a linked machine, the result comes from that machine's link. There are two exceptions, in
// which the argument remains an SSH destination: the SSH configuration has a host with that name, or an ssh
// flag other than -i is given.
func ResolveHostArgument(ctx context.Context, c *Call, word string, flags sshconfig.Flags) (HostArgument, error) {
	typed, route := HostArgument{Destination: word, SSHFlags: flags}, flags
	route.IdentityFiles = nil
	mayNameMachine := wire.CheckName(word) == nil || wire.IsMachineID(word)
	if len(route.Args()) > 0 || !mayNameMachine {
		return typed, nil
	}

	p, err := c.Factory.planeWithoutRootFetch()
	if err != nil {
		return typed, nil // without a plane, there are no links
	}

	stored, ambiguous := lookup.FindLinkedOrRelayed(p, word)
	if stored.Link != nil && p.Membership().SyncsThroughDepot() {
		_, stored, ambiguous = c.Factory.FindStoredMachine(word)
	}
	if ambiguous != nil && fault.CodeOf(ambiguous) != "ambiguous" {
		return typed, ambiguous
	}

	l := stored.Link
	if l == nil && ambiguous == nil {
		return typed, nil
	}

	if named, err := c.Factory.SSHResolver().HasHostSettings(ctx, word); named || err != nil {
		return typed, err
	}
	if ambiguous != nil {
		return typed, fault.Of(ambiguous).WithHint("use a machine ID, or ssh://%s for the host with this name", word)
	}

	h := HostArgument{Destination: l.Host, ServiceScope: l.Scope, Sudo: l.UsesSudo()}
	if h.SSHFlags, err = sshconfig.ParseFlags(l.SSHArgs); err != nil {
		return typed, err
	}
	if len(flags.IdentityFiles) > 0 {
		h.SSHFlags.IdentityFiles = flags.IdentityFiles
	}
	differsFromTyped := l.Host != word || !slices.Equal(h.SSHFlags.Args(), flags.Args())
	if !c.WantsJSON() && differsFromTyped {
		c.Notef("fleet: the machine %s is at %s", word, command.Quote(append([]string{l.Host}, h.SSHFlags.Args()...)...))
	}

	return h, nil
}

// WithMachineNameHint adds a hint to a DNS error for the HOST argument, if that argument is or resembles the name of a linked
// machine. It returns all other errors unchanged. fleet only suggests the machine instead of using it, because a
// machine can choose its own name.
func WithMachineNameHint(c *Call, word string, err error) error {
	l := LinkResemblingUnknownHost(c, word, err)
	if l == nil {
		return err
	}
	return fault.Of(err).WithHint("did you mean the machine %s at %s? If so, use its ID: %s",
		command.Quote(l.MachineName), command.Quote(l.Host), l.MachineID)
}

// LinkResemblingUnknownHost returns the link of the machine that WithMachineNameHint suggests, or nil.
func LinkResemblingUnknownHost(c *Call, word string, err error) *localstate.Link {
	if dns, ok := errors.AsType[*net.DNSError](err); !ok || dns.Name != word {
		return nil
	}

	p, noPlane := c.Factory.Dirs.OpenPlane(cmdflags.GlobalsOf(c.Call).Plane)
	if noPlane != nil {
		return nil
	}

	links, _ := p.Links().All() // without links, there is no hint
	var names []string
	for _, l := range links {
		if l.Host == word {
			return nil // a link has this SSH destination, so it is not a mistyped machine name
		}
		names = append(names, l.MachineName)
	}

	if nearest := command.Nearest(word, names); len(nearest) > 0 {
		return &links[slices.Index(names, nearest[0])]
	}
	return nil
}

// SSHDestinationOf returns the SSH destination of a machine for a hint, or "" if this workstation knows none.
func (f *Factory) SSHDestinationOf(machine string) string {
	p, err := f.planeWithoutRootFetch()
	if err != nil {
		return ""
	}
	link, _, _ := p.Links().Get(machine)
	return link.Host
}
