package machine

import (
	"context"
	"slices"

	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/cli/support/releasecmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/lookup"
)

type renameOptions struct {
	machine, newName string
	catchUp          *releasecmd.CatchUp
}

func renameCommand(via reach.Reach) *command.Command {
	opts := renameOptions{catchUp: &releasecmd.CatchUp{ShowsPlan: true}}
	return &command.Command{
		Name:       "rename",
		ArgsUsage:  "MACHINE NAME",
		Summary:    "rename a machine",
		Help:       "The new name overrides the default, which is the machine's host name. In a team, names are unique. Otherwise fleet warns about a duplicate name, and commands then need the machine ID.\n\nThe machine keeps its releases. If a release has an --each entry for the former name, fleet cancels the waiting orders and installs the entry for the new name.",
		Flags:      slices.Concat(command.JSONFlags(false), opts.catchUp.Flags()),
		MinArgs:    2,
		MaxArgs:    2,
		Positional: []*string{&opts.machine, &opts.newName},
		Run:        factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runRename(ctx, c, via, opts) }),
	}
}

func (o renameOptions) check() error {
	if err := lookup.CheckNameOrID(o.machine); err != nil {
		return err
	}
	if err := wire.CheckName(o.newName); err != nil {
		return fault.Usagef("%q: %s", o.newName, err)
	}
	return nil
}

func runRename(ctx context.Context, c *factory.Call, via reach.Reach, opts renameOptions) error {
	if err := opts.check(); err != nil {
		return err
	}
	plane, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	m, err := fanout.FindUndisputedMachine(ctx, c, client, opts.machine)
	if err != nil {
		return err
	}
	former := m.Name
	m, err = planeops.RenameWithPredecessors(ctx, c, plane, client, m, opts.newName)
	if err != nil {
		return err
	}
	for _, other := range planeops.Namesakes(ctx, client, planeops.LinksOrNil(plane), m.ID, m.Name) {
		c.Notef("fleet: %s", other.Advice())
	}
	opts.catchUp.FormerMachineName = former
	opts.catchUp.AddMachine(m.ID)
	defer opts.catchUp.QueueOrders(ctx, c, via)

	if c.WantsJSON() {
		return c.PrintJSON(phrase.WithMachineRef(m.ID, m.Name, newChangedMachineDoc(m, m.Name != former)))
	}
	return printMachineText(c, m)
}
