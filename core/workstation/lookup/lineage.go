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

// Successions groups devices that replaced one another, directly or not. In a group, each device comes before its successor, and
// the last one has no successor among the devices. Each device is in exactly one group.
func Successions(devices []Device) (groups [][]Device) {
	holders := map[string][]Device{}
	isListed := map[string]bool{}
	for _, d := range devices {
		holders[d.Name] = append(holders[d.Name], d)
		isListed[d.ID] = true
	}

	var latest []Device
	predecessors := map[string][]Device{}
	for _, d := range devices {
		if id := d.successorID(holders); isListed[id] {
			predecessors[id] = append(predecessors[id], d)
		} else {
			latest = append(latest, d)
		}
	}

	isGrouped := map[string]bool{}
	for _, last := range slices.Concat(latest, devices) { // labels can form a cycle, in which every device has a successor
		var group []Device
		for queue := []Device{last}; len(queue) > 0; queue = queue[1:] {
			if d := queue[0]; !isGrouped[d.ID] {
				isGrouped[d.ID] = true
				group = append(group, d)
				queue = append(queue, latestReplacementFirst(predecessors[d.ID])...)
			}
		}

		if len(group) > 0 {
			slices.Reverse(group)
			groups = append(groups, group)
		}
	}
	return groups
}

func latestReplacementFirst(devices []Device) []Device {
	slices.SortStableFunc(devices, func(a, b Device) int { return b.ReplacedAt().Compare(a.ReplacedAt()) })
	return devices
}

// ReplacedAt returns when the device was replaced. It is zero if it was not, or if the plane did not record the time.
func (d Device) ReplacedAt() time.Time {
	if d.Replaced == nil {
		return time.Time{}
	}
	return d.Replaced.At.Time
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
