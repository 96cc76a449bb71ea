package machine

import (
	"context"

	"fleet.example/fleet/core/cli/support/factory"
	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/localstate"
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
		Help:       "The new name overrides the default name, which is the machine's host name. In a team, names are unique. Elsewhere, if another machine has the same name, fleet says so, and you must then use the machine ID in commands. If a release has an --each entry for the former name, run fleet release sync afterwards.",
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
	former := m.Name
	m, err = planeops.Rename(ctx, plane, client, m.ID, opts.name)
	if err != nil {
		return err
	}
	if err := relabelReplaced(ctx, plane, client, former, opts.name); err != nil {
		const label = naming.ReplacedLabel + "="
		c.Notef("fleet: warning: cannot update the devices that %s has replaced: %s; run: %s", former, fault.Of(err).Msg,
			command.Quote("fleet", "label", "-l", label+former, label+opts.name))
	}
	for _, other := range planeops.Namesakes(ctx, client, planeops.KnownLinks(plane), m.ID, m.Name) {
		c.Notef("fleet: %s", other.Advice())
	}
	return printMachine(c, m)
}

// relabelReplaced keeps the devices that a machine has replaced in its events, and out of those of the next machine with
// its former name.
func relabelReplaced(ctx context.Context, plane *localstate.Plane, client *planeclient.Client, former, name string) error {
	if former == name || wire.CheckName(former) != nil {
		return nil
	}
	list, err := client.Machines(ctx, wire.MachineFilter{Selector: naming.ReplacedLabel + "=" + former})
	if err != nil {
		return err
	}
	req := wire.LabelRequest{Set: map[string]string{naming.ReplacedLabel: name}}
	for _, old := range list.Machines {
		if old.Labels[naming.ReplacedLabel] != former {
			continue
		}
		signed, err := plane.Entries().Get(old.ID)
		if err != nil {
			return err
		}
		if _, err := client.Label(ctx, old.ID, req); err != nil {
			return err
		}
		if signed.Labels[naming.ReplacedLabel] != former { // the plane must not get this label signed for other machines (R48)
			continue
		}
		if err := plane.Changes().NoteLabels(old.ID, req); err != nil {
			return err
		}
	}
	return nil
}
