package install

import (
	"context"
	"slices"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/localstate"
)

// confirmFormerName returns the name of the machine that used to be on a reinstalled server, or "". Without it, the new
// machine would be named after the host, and fleet would not see which machine it replaces.
//
// A network address can pass to a different device, so the user must either have typed the old machine's ID or confirm
// at a prompt.
func (opts *installOptions) confirmFormerName(
	ctx context.Context, e *installenv.Env, p *localstate.Plane, client *planeclient.Client, o install.Options,
) (string, error) {
	typedID := wire.IsMachineID(opts.host)
	movesWithoutName := o.MoveFromOtherPlane && o.NameFromHost() == ""
	if !typedID && !movesWithoutName {
		return "", nil
	}

	old, found := stoppedMachineAtHost(ctx, e, p, client, o)
	prompt := newConfirmFunc(e.Call.Call, opts.yes, func() {})
	switch {
	case !found, typedID && old.ID != opts.host:
		return "", nil
	case typedID:
		return old.Name, nil
	case prompt == nil:
		e.Call.Notef("fleet: machine %s used to be at this address; to reuse its name for the new machine, pass --name %[1]s", old.Name)
		return "", nil
	}

	agreed, err := prompt(ctx, "The machine "+old.Name+" used to be at this address and is no longer running.",
		"Is this the same server? If so, it keeps the name "+old.Name)
	if !agreed {
		return "", err
	}

	return old.Name, nil
}

// stoppedMachineAtHost returns the only machine that has a link to the install's server and account, if it no longer runs.
func stoppedMachineAtHost(ctx context.Context, e *installenv.Env, p *localstate.Plane, client *planeclient.Client,
	o install.Options) (old wire.Machine, found bool) {
	route, err := e.SSHResolver.ResolveChain(ctx, o.Host, o.SSHFlags)
	if err != nil { // the install reports it
		return old, false
	}

	links := slices.DeleteFunc(planeops.LinksOrNil(p), func(l localstate.Link) bool {
		sameAccount := l.UsesSudo() == o.Sudo && (o.Sudo || l.Account == route.Target.User)
		if !sameAccount {
			return true
		}
		its, err := l.ResolveChain(ctx, e.SSHResolver)
		return err != nil || finalServerOf(its) != finalServerOf(route)
	})
	if len(links) != 1 {
		return old, false
	}

	entry, err := p.TeamEntries().Get(links[0].MachineID)
	if err != nil || entry.Labels[naming.UnconfirmedLabel] != "" { // the install would confirm a name that the machine has chosen
		return old, false
	}

	old, err = client.Machine(ctx, links[0].MachineID)
	return old, err == nil && !install.IsReportedRunning(old) && old.Name == links[0].MachineName
}
