package team

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
)

// LabelDispute is a machine whose labels at the plane differ from the signed labels in the team's entry.
type LabelDispute struct {
	Machine string            `json:"machine"`
	Name    string            `json:"name"`
	Plane   map[string]string `json:"plane"`
	Entry   map[string]string `json:"entry"`
}

// NewLabelDispute returns a dispute with copies of both sets of labels. It drops malformed labels from the plane's set.
func NewLabelDispute(entry localstate.TeamEntry, atPlane map[string]string) LabelDispute {
	d := LabelDispute{Machine: entry.ID, Name: cmp.Or(entry.Name, entry.ID), Plane: map[string]string{}, Entry: map[string]string{}}
	maps.Copy(d.Entry, entry.LabelsForPlane())
	for key, value := range atPlane {
		if wire.CheckName(key) == nil && wire.CheckLabelValue(value) == nil { // the user may be asked to sign these
			d.Plane[strings.Clone(key)] = strings.Clone(value)
		}
	}
	return d
}

// LabelDisputes returns every machine whose labels differ between the plane and the team.
func LabelDisputes(ctx context.Context, p *localstate.Plane, client *planeclient.Client) ([]LabelDispute, error) {
	found, err := compareMachines(ctx, p, client)
	return found.labelDisputes, err
}

// UnsignedLabels returns the labels that exist at the plane but have no value at all in the team's entry.
func (d LabelDispute) UnsignedLabels() map[string]string {
	unsigned := maps.Clone(d.Plane)
	for key := range d.Entry {
		delete(unsigned, key)
	}
	return unsigned
}

// AcceptPlaneCommand returns the command that resolves the dispute by signing the plane's labels for the team.
func (d LabelDispute) AcceptPlaneCommand() string { return d.labelCommand(d.Entry, d.Plane) }

// AcceptEntryCommand returns the command that resolves the dispute by setting the plane's labels to the team's.
func (d LabelDispute) AcceptEntryCommand() string { return d.labelCommand(d.Plane, d.Entry) }

// ResetPlaneRequest returns the request that sets the plane's labels to the team's.
func (d LabelDispute) ResetPlaneRequest() wire.LabelRequest { return labelChanges(d.Plane, d.Entry) }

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
	return "fleet label " + d.Machine + " " + printable.ShellCommand(words...)
}
