package planeops

import (
	"context"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/localstate"
)

// RenameWithPredecessors renames a machine, and makes the releases of the devices that it has replaced follow it (R53).
func RenameWithPredecessors(
	ctx context.Context, c *factory.Call, plane *localstate.Plane, client *planeclient.Client, m wire.Machine, name string,
) (wire.Machine, error) {
	signed, err := plane.TeamEntries().Get(m.ID)
	if err != nil {
		return m, err
	}

	renamed, err := Rename(ctx, plane, client, m.ID, name)
	if err != nil {
		return m, err
	}

	if err := relabelDeletedPredecessors(c.Factory.Dirs, plane, signed, name); err != nil {
		return renamed, err
	}

	if err := relabelReplacedMachines(ctx, plane, client, m.Name, name); err != nil {
		const label = naming.ReplacedByLabel + "="
		c.Notef("fleet: warning: cannot update the devices that %s replaced: %s; run: %s", m.Name, fault.Of(err).Msg,
			command.Quote("fleet", "label", "-l", label+m.Name, label+name))
	}

	return renamed, nil
}

// Rename renames a machine at the plane. It also updates the two local records that commands look up by name: the
// machine's SSH link, and the record with its encryption key.
func Rename(ctx context.Context, p *localstate.Plane, client *planeclient.Client, id, name string) (wire.Machine, error) {
	if err := p.TeamEntries().CheckNameIsFree(id, name); err != nil {
		return wire.Machine{}, err
	}

	m, err := client.Rename(ctx, id, name)
	if err != nil {
		return m, err
	}

	if err := p.TeamChangeQueue().QueueName(id, name); err != nil {
		return m, err
	}
	if err := p.Links().Update(ctx, id, func(l *localstate.Link) { l.MachineName = name }); err != nil {
		return m, err
	}

	if a, err := p.MachineKeys().AudienceKey(id); err == nil && a.MachineName != "" {
		a.MachineName = name
		return m, p.MachineKeys().SaveAudienceKey(id, a)
	}

	return m, nil
}

// relabelReplacedMachines keeps the devices that a machine has replaced in its events, and out of those of the next machine with
// its former name.
func relabelReplacedMachines(ctx context.Context, plane *localstate.Plane, client *planeclient.Client, former, name string) error {
	if former == name || wire.CheckName(former) != nil {
		return nil
	}

	list, err := client.Machines(ctx, wire.MachineFilter{LabelSelector: naming.ReplacedByLabel + "=" + former})
	if err != nil {
		return err
	}

	req := wire.LabelRequest{Set: map[string]string{naming.ReplacedByLabel: name}}
	for _, old := range list.Machines {
		if old.Labels[naming.ReplacedByLabel] != former {
			continue
		}

		signed, err := plane.TeamEntries().Get(old.ID)
		if err != nil {
			return err
		}

		if _, err := client.UpdateLabels(ctx, old.ID, req); err != nil {
			return err
		}
		if signed.Labels[naming.ReplacedByLabel] != former { // the plane must not get this label signed for other machines (R48)
			continue
		}
		if err := plane.TeamChangeQueue().QueueLabels(old.ID, req); err != nil {
			return err
		}
	}

	return nil
}

// relabelDeletedPredecessors keeps the releases of deleted machines with the machine that has taken their place, whose
// entry before the rename is "former". A machine that chose its own name has taken nobody's place.
func relabelDeletedPredecessors(dirs localstate.Dirs, plane *localstate.Plane, former localstate.TeamEntry, name string) error {
	losesGivenName := former.Name != "" && former.Name != name && !former.HasSelfChosenName()
	if !plane.Team().Mode().HasChain() || !losesGivenName {
		return nil
	}

	deletedNames, err := dirs.SuccessorNamesByDeletedID(plane.Team())
	if err != nil {
		return err
	}

	for id, deletedName := range deletedNames {
		if deletedName != former.Name {
			continue
		}
		if err := plane.TeamChangeQueue().QueueLabels(id, wire.LabelRequest{Set: map[string]string{naming.ReplacedByLabel: name}}); err != nil {
			return err
		}
	}

	return nil
}
