package lookup

import (
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
)

// Device is an existing or deleted machine, as far as its history is concerned.
type Device struct {
	ID, Name  string
	Labels    map[string]string
	Replaced  *wire.Replacement
	DeletedAt time.Time // zero while it exists
}

// ExistingDevice converts a machine.
func ExistingDevice(m *wire.Machine) Device {
	return Device{ID: m.ID, Name: m.Name, Labels: m.Labels, Replaced: m.Replaced}
}

// DeletedDevice converts a deleted machine.
func DeletedDevice(m wire.FormerMachine) Device {
	return Device{ID: m.ID, Name: m.Name, Labels: m.Labels, Replaced: m.Replaced, DeletedAt: m.DeletedAt.Time}
}

// OwnLabels returns the device's labels, including those that it lost when it was replaced.
func (d Device) OwnLabels() map[string]string {
	if d.Replaced == nil {
		return d.Labels
	}
	labels := map[string]string{}
	maps.Copy(labels, d.Replaced.FormerLabels)
	maps.Copy(labels, d.Labels)
	return labels
}

// WasDeletedBefore reports whether the device was deleted before t.
func (d Device) WasDeletedBefore(t time.Time) bool {
	return !d.DeletedAt.IsZero() && d.DeletedAt.Before(t)
}

// WithPredecessors returns the selected devices, followed by those among the others that they have replaced, directly or
// not. The two lists can overlap. Each device is returned once.
func WithPredecessors(selected, others []Device) (found []Device) {
	holders := map[string][]Device{}
	for _, d := range distinctDevices(slices.Concat(selected, others)) {
		holders[d.Name] = append(holders[d.Name], d)
	}

	predecessors := map[string][]Device{}
	for _, d := range others {
		id := d.successorID(holders)
		predecessors[id] = append(predecessors[id], d)
	}

	found = slices.Clone(selected)
	for i := 0; i < len(found); i++ {
		id := found[i].ID
		found = append(found, predecessors[id]...)
		delete(predecessors, id) // labels can form a cycle
	}
	return distinctDevices(found)
}

// successorID returns the ID of the machine that replaced d, or "". If the plane has not recorded it, only the name in the
// label is left, which counts unless it may have been reused.
func (d Device) successorID(holdersByName map[string][]Device) string {
	if d.Replaced != nil {
		return d.Replaced.SuccessorID
	}

	name := d.Labels[naming.ReplacedByLabel]
	holders := holdersByName[name]
	if name == "" || len(holders) != 1 {
		return ""
	}

	holder := holders[0]
	if holder.DeletedAt.IsZero() || d.WasDeletedBefore(holder.DeletedAt) {
		return holder.ID
	}
	return ""
}

func distinctDevices(all []Device) []Device {
	seen := map[string]bool{}
	return slices.DeleteFunc(all, func(d Device) bool {
		isRepeated := seen[d.ID]
		seen[d.ID] = true
		return isRepeated
	})
}
