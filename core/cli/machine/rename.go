package machine

import (
	"context"
	"slices"

	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/cli/support/releasecmd"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

type renameOptions struct {
	machine, name string
	catchUp       *releasecmd.CatchUp
}

func renameCommand(via reach.Reach) *command.Command {
	opts := renameOptions{catchUp: &releasecmd.CatchUp{ShowsPlan: true}}
	return &command.Command{
		Name:       "rename",
		Args:       "MACHINE NAME",
		Summary:    "rename a machine",
		Help:       "The new name overrides the default, which is the machine's host name. In a team, names are unique. Otherwise fleet warns about a duplicate name, and commands then need the machine ID.\n\nThe machine keeps its releases. If a release has an --each entry for the former name, fleet cancels the waiting orders and installs the entry for the new name.",
		Flags:      slices.Concat(command.JSONFlags(false), opts.catchUp.Flags()),
		Min:        2,
		Max:        2,
		Positional: []*string{&opts.machine, &opts.name},
		Run:        factory.Run(func(ctx context.Context, c *factory.Call) error { return runRename(ctx, c, via, opts) }),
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

func runRename(ctx context.Context, c *factory.Call, via reach.Reach, opts renameOptions) error {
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
	signed, err := plane.Entries().Get(m.ID)
	if err != nil {
		return err
	}
	m, err = planeops.Rename(ctx, plane, client, m.ID, opts.name)
	if err != nil {
		return err
	}
	if err := relabelDeleted(c.Factory.Dirs, plane, signed, opts.name); err != nil {
		return err
	}
	if err := relabelReplaced(ctx, plane, client, former, opts.name); err != nil {
		const label = naming.ReplacedLabel + "="
		c.Notef("fleet: warning: cannot update the devices that %s replaced: %s; run: %s", former, fault.Of(err).Msg,
			command.Quote("fleet", "label", "-l", label+former, label+opts.name))
	}
	for _, other := range planeops.Namesakes(ctx, client, planeops.KnownLinks(plane), m.ID, m.Name) {
		c.Notef("fleet: %s", other.Advice())
	}
	opts.catchUp.FormerName = former
	opts.catchUp.Add(m.ID)
	defer opts.catchUp.Leave(ctx, c, via)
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

// relabelDeleted keeps the releases of deleted machines with the machine that has taken their place, whose entry before the
// rename is "former". A machine that chose its own name has taken nobody's place.
func relabelDeleted(dirs localstate.Dirs, plane *localstate.Plane, former localstate.TeamEntry, name string) error {
	if !plane.Team().Mode().HasChain() || former.Name == "" || former.Name == name || former.HasOwnName() {
		return nil
	}
	places, err := dirs.DeletedPlaces(plane.Team())
	if err != nil {
		return err
	}
	for id, place := range places {
		if place != former.Name {
			continue
		}
		if err := plane.Changes().NoteLabels(id, wire.LabelRequest{Set: map[string]string{naming.ReplacedLabel: name}}); err != nil {
			return err
		}
	}
	return nil
}
