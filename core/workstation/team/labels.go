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

// LabelDispute is a machine whose labels at the plane differ from those in its entry.
type LabelDispute struct {
	Machine string            `json:"machine"`
	Name    string            `json:"name"`
	Plane   map[string]string `json:"plane"`
	Entry   map[string]string `json:"entry"`
}

// NewLabelDispute copies the labels of an entry, and those of the plane that are valid.
func NewLabelDispute(entry localstate.TeamEntry, atPlane map[string]string) LabelDispute {
	d := LabelDispute{Machine: entry.ID, Name: cmp.Or(entry.Name, entry.ID), Plane: map[string]string{}, Entry: map[string]string{}}
	maps.Copy(d.Entry, entry.GivenLabels())
	for key, value := range atPlane {
		if wire.CheckName(key) == nil && wire.CheckLabelValue(value) == nil { // the person may sign them
			d.Plane[strings.Clone(key)] = strings.Clone(value)
		}
	}
	return d
}

// LabelDisputes compares all machines.
func LabelDisputes(ctx context.Context, p *localstate.Plane, client *planeclient.Client) ([]LabelDispute, error) {
	found, err := takeCensus(ctx, p, client)
	return found.disputes, err
}

// Unsigned returns the plane's labels whose keys the entry lacks.
func (d LabelDispute) Unsigned() map[string]string {
	unsigned := maps.Clone(d.Plane)
	for key := range d.Entry {
		delete(unsigned, key)
	}
	return unsigned
}

// AcceptPlane returns the command that signs the plane's labels.
func (d LabelDispute) AcceptPlane() string { return d.command(d.Entry, d.Plane) }

// AcceptEntry returns the command that gives the plane the entry's labels.
func (d LabelDispute) AcceptEntry() string { return d.command(d.Plane, d.Entry) }

// ToEntry returns the request that gives the plane the entry's labels.
func (d LabelDispute) ToEntry() wire.LabelRequest { return labelChanges(d.Plane, d.Entry) }

func labelChanges(from, to map[string]string) wire.LabelRequest {
	changes := wire.LabelRequest{Set: map[string]string{}}
	for key, value := range to {
		if was, has := from[key]; !has || was != value {
			changes.Set[key] = value
		}
	}
	for key := range from {
		if _, stays := to[key]; !stays {
			changes.Remove = append(changes.Remove, key)
		}
	}
	return changes
}

// command names the machine by its ID, because the plane could give its name to another one.
func (d LabelDispute) command(from, to map[string]string) string {
	var words []string
	changes := labelChanges(from, to)
	for key, value := range changes.Set {
		words = append(words, key+"="+value)
	}
	for _, key := range changes.Remove {
		words = append(words, key+"-")
	}
	slices.Sort(words)
	return "fleet label " + d.Machine + " " + printable.Shell(words...)
}
