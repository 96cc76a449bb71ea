package host

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

type linkOptions struct {
	machine, host           string
	destination             installenv.DestinationOptions
	skipTeamDirectory, sudo bool
}

func linkCommand(b installenv.Build) *command.Command {
	opts := new(linkOptions)
	return &command.Command{
		Name:      "link",
		ArgsUsage: "MACHINE HOST",
		Summary:   "record the SSH destination of a machine",
		Help: `fleet connects to HOST and saves the link only if three things match: the account that SSH
authenticated, the pinned host key, and the plane's record of the agent on that host.

With --sudo, the account is root, and sudo must allow it. A machine that is linked through sudo
keeps using sudo, unless HOST logs in as root.

In a team, the new link replaces the team's link, unless you pass --local.`,
		MinArgs:    2,
		MaxArgs:    2,
		Positional: []*string{&opts.machine, &opts.host},
		Flags: command.JSONFlags(false).With(opts.destination.SSHFlags()...).
			With(installenv.SudoFlag(&opts.sudo), command.Bool(&opts.skipTeamDirectory, "local", "do not save the link in the team's directory")),
		Run: factory.AdaptRun(installenv.WithEnv(b, opts.run)),
	}
}

func (opts *linkOptions) run(ctx context.Context, e *installenv.Env, c *factory.Call) error {
	if err := lookup.CheckNameOrID(opts.machine); err != nil {
		return err
	}
	if err := opts.destination.CheckHostsAndPort(c.Call, opts.host); err != nil {
		return err
	}

	p, client, err := e.Call.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	in, err := e.Installer(p, client)
	if err != nil {
		return err
	}

	m, err := lookup.FindAtPlane(ctx, client, opts.machine, false)
	if err != nil {
		return err
	}

	fanout.PrintPrefixMatch(c.Call, opts.machine, lookup.Machine{ID: m.ID, Name: m.Name})
	former, _, err := p.Links().Get(m.ID)
	if err != nil {
		return err
	}

	l, err := in.VerifyAndLink(ctx, m.ID, opts.host, opts.destination.SSH.WithAbsolutePaths(), opts.sudo || former.UsesSudo())
	if err == nil && opts.skipTeamDirectory {
		err = p.TeamChangeQueue().Remove(localstate.TeamChange{Kind: localstate.ChangeLink, SubjectMachineOrHost: m.ID})
	}
	if err == nil && !opts.skipTeamDirectory && l.MachineName == opts.machine {
		err = p.TeamChangeQueue().QueueName(m.ID, l.MachineName)
	}

	return c.PrintResult(phrase.WithMachineRef(l.MachineID, l.MachineName, linkDoc{wire.SchemaLink, l}), err, func() error {
		c.Stdout.Printf("%s  %s  %s\n", l.MachineID, l.MachineName, l.Host)
		for _, old := range connectionsByOtherRoutes(ctx, c, l) {
			c.Notef("running commands still use the connection to %s (clients: %d); new commands use %s", old.TypedHost, old.Clients, l.Host)
		}
		return nil
	})
}

// connectionsByOtherRoutes returns the active shared connections that reach l's machine through a different SSH
// destination.
func connectionsByOtherRoutes(ctx context.Context, c *factory.Call, l localstate.Link) []wire.MuxConnection {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	o, err := mux.OptionsOf(c)
	if err != nil {
		return nil
	}

	muxes, _ := mux.AskAll(ctx, o, mux.Hello{Op: mux.OpStatus}) // the result is only a warning
	return slices.DeleteFunc(mux.MergeStatuses(muxes).Connections, func(w wire.MuxConnection) bool {
		return w.Clients == 0 || w.TypedHost == l.Host || !slices.Contains(w.MachineIDs, l.MachineID)
	})
}

// linkDoc is the JSON document with the schema fleet.link/v1.
type linkDoc struct {
	Schema string `json:"schema"`
	localstate.Link
}
