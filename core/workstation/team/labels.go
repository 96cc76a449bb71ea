package team

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
)

// LabelDispute is a machine whose labels at the plane differ from the signed labels in the team's entry.
type LabelDispute struct {
	MachineID   string            `json:"machine"` // the machine's ID
	MachineName string            `json:"name"`    // the machine's name
	PlaneLabels map[string]string `json:"plane"`   // the labels at the plane
	EntryLabels map[string]string `json:"entry"`   // the signed labels in the team's entry
}

// NewLabelDispute returns a dispute with copies of both sets of labels. It drops malformed labels from the plane's set.
func NewLabelDispute(entry localstate.TeamEntry, atPlane map[string]string) LabelDispute {
	d := LabelDispute{MachineID: entry.ID, MachineName: cmp.Or(entry.Name, entry.ID), PlaneLabels: map[string]string{}, EntryLabels: map[string]string{}}
	maps.Copy(d.EntryLabels, entry.LabelsForPlane())
	for key, value := range atPlane {
		if wire.CheckName(key) == nil && wire.CheckLabelValue(value) == nil { // the user may be asked to sign these
			d.PlaneLabels[key] = value
		}
	}
	return d
}

// LabelDisputes returns every machine whose labels differ between the plane and the team.
func LabelDisputes(ctx context.Context, p *localstate.Plane, client *planeclient.Client) ([]LabelDispute, error) {
	found, err := compareMachines(ctx, p, client)
	return found.labelDisputes, err
}

// PlaneOnlyLabels returns the labels that exist at the plane but have no value at all in the team's entry.
func (d LabelDispute) PlaneOnlyLabels() map[string]string {
	unsigned := maps.Clone(d.PlaneLabels)
	for key := range d.EntryLabels {
		delete(unsigned, key)
	}
	return unsigned
}

// AcceptPlaneCommand returns the command that resolves the dispute by signing the plane's labels for the team.
func (d LabelDispute) AcceptPlaneCommand() string {
	return d.labelCommand(d.EntryLabels, d.PlaneLabels)
}

// AcceptEntryCommand returns the command that resolves the dispute by setting the plane's labels to the team's.
func (d LabelDispute) AcceptEntryCommand() string {
	return d.labelCommand(d.PlaneLabels, d.EntryLabels)
}

// ResetPlaneRequest returns the request that sets the plane's labels to the team's.
func (d LabelDispute) ResetPlaneRequest() wire.LabelRequest {
	return labelChanges(d.PlaneLabels, d.EntryLabels)
}

func labelChanges(from, to map[string]string) wire.LabelRequest {
	changes := wire.LabelRequest{Set: map[string]string{}}
	for key, value := range to {
		if was, has := from[key]; !has || was != value {
			changes.Set[key] = value
		}
	}

	for key := range from {
		if _, stays := to[key]; !stays {
			changes.RemoveKeys = append(changes.RemoveKeys, key)
		}
	}

	return changes
}

// labelCommand returns the fleet label command that turns "from" into "to". It uses the machine's ID, because a compromised
// plane could point the name at a different machine.
func (d LabelDispute) labelCommand(from, to map[string]string) string {
	var words []string
	changes := labelChanges(from, to)
	for key, value := range changes.Set {
		words = append(words, key+"="+value)
	}
	for _, key := range changes.RemoveKeys {
		words = append(words, key+"-")
	}
	slices.Sort(words)
	return "fleet label " + d.MachineID + " " + printable.ShellCommand(words...)
}
