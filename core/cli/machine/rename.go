package machine

import (
	"context"

	"fleet.example/fleet/core/cli/support/factory"
	"fleet.example/fleet/core/cli/support/fanout"
	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/lookup"
)

type renameOptions struct {
	machine, name string
}

func renameCommand() *command.Command {
	var opts renameOptions
	return &command.Command{
		Name:       "rename",
		Args:       "MACHINE NAME",
		Summary:    "rename a machine",
		Help:       "The new name overrides the default name, which is the machine's host name. In a team, names are unique. Elsewhere, if another machine has the same name, fleet says so, and you must then use the machine ID in commands.",
		Flags:      command.JSONFlags(false),
		Min:        2,
		Max:        2,
		Positional: []*string{&opts.machine, &opts.name},
		Run:        factory.Run(func(ctx context.Context, c *factory.Call) error { return runRename(ctx, c, opts) }),
	}
}

func (o renameOptions) check() error {
	if err := lookup.CheckWord(o.machine); err != nil {
		return err
	}
	if err := wire.CheckName(o.name); err != nil {
		return fault.Usagef("%q: %s", o.name, err)
	}
	return nil
}

func runRename(ctx context.Context, c *factory.Call, opts renameOptions) error {
	if err := opts.check(); err != nil {
		return err
	}
	plane, client, err := c.Factory.Connect()
	if err != nil {
		return err
	}

	m, err := fanout.Undisputed(ctx, c, client, opts.machine)
	if err != nil {
		return err
	}
	m, err = planeops.Rename(ctx, plane, client, m.ID, opts.name)
	if err != nil {
		return err
	}
	for _, other := range planeops.Namesakes(ctx, client, planeops.KnownLinks(plane), m.ID, m.Name) {
		c.Notef("fleet: %s", other.Advice())
	}
	return printMachine(c, m)
}
