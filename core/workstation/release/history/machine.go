package history

import (
	"cmp"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
)

// Machine is a machine of the team, with what the plane says about it.
type Machine struct {
	// ID, Name and Labels are those that the team has signed.
	ID, Name string
	Labels   map[string]string
	Report   wire.ReleaseMachine
	Address  string // for orders; empty if this computer has none
}

// DisplayName returns the machine's name, or else its ID.
func (m *Machine) DisplayName() string { return cmp.Or(m.Name, m.ID) }

// MachinesOf returns the machines of a selection that is known to be valid.
func (r *Release) MachinesOf(s Selection) []*Machine {
	machines, _ := s.Choose(r.Machines)
	return machines
}

// Filter returns the machines for which wanted() returns true.
func Filter(machines []*Machine, wanted func(*Machine) bool) []*Machine {
	return slices.DeleteFunc(slices.Clone(machines), func(m *Machine) bool { return !wanted(m) })
}

// NamesOf returns the display names of the machines.
func NamesOf(machines []*Machine) (names []string) {
	for _, m := range machines {
		names = append(names, m.DisplayName())
	}
	return names
}

// HasLabel takes KEY=VALUE.
func (m *Machine) HasLabel(label string) bool {
	key, value, isLabel := strings.Cut(label, "=")
	own, has := m.Labels[key]
	return isLabel && has && own == value
}

// HasMachineFor reports whether the name of an entry is the name or a label of a machine.
func (r *Release) HasMachineFor(name string) bool {
	return slices.ContainsFunc(r.Machines, func(m *Machine) bool { return m.Name == name || m.HasLabel(name) })
}

// IsRetired reports whether a machine belongs to no release. An expired admission will bring no machine.
func (m *Machine) IsRetired() bool {
	_, replaced := m.Labels[naming.ReplacedLabel]
	return replaced || m.NeverJoins()
}

// IsOrderOf reports whether an order belongs to a release.
func IsOrderOf(o wire.OrderRecord, release string) bool {
	return o.Release != nil && o.Release.Name == release
}

// hasOwnName reports whether the machine has chosen its name, and no person has confirmed it.
func (m *Machine) hasOwnName() bool { return m.Labels[naming.UnconfirmedLabel] == naming.OwnName }

// NeverJoins reports whether the machine's admission has expired unused.
func (m *Machine) NeverJoins() bool { return m.Report.Admission != nil && m.Report.Admission.Expired }

// Installed returns the machine's version of a release. Its number is 0 if there is none.
func (m *Machine) Installed(release string) wire.MachineRelease {
	if i := slices.IndexFunc(m.Report.Has, func(has wire.MachineRelease) bool { return has.Name == release }); i >= 0 {
		return m.Report.Has[i]
	}
	return wire.MachineRelease{}
}

// OrderFor returns the machine's latest order for a version, or nil.
func (m *Machine) OrderFor(v *Revision) *wire.OrderRecord {
	return releasestate.OrderFor(m.Report.Orders, v.Mark())
}

// RepeatOf returns the machine's latest order to repeat its installed version. It returns nil if there is no such order, or
// if that order has succeeded.
func (m *Machine) RepeatOf(release string) *wire.OrderRecord {
	return releasestate.OrderFor(m.Report.Repeats, m.Installed(release).ReleaseMark)
}

// WaitingFor returns the machine's orders of a release that it has not claimed.
func (m *Machine) WaitingFor(release string) []wire.OrderRecord {
	return slices.DeleteFunc(slices.Concat(m.Report.Orders, m.Report.Repeats), func(o wire.OrderRecord) bool {
		return o.Release == nil || o.Release.Name != release || o.State != wire.OrderWaiting
	})
}

// LacksVersion reports whether the machine has neither this version, nor a later one, nor an open order for it.
func (m *Machine) LacksVersion(v *Revision) bool {
	return m.Installed(v.Release).Number < v.Mark().Number && !releasestate.IsOpen(m.OrderFor(v))
}

// MachineNamed returns nil if the team has no such machine.
func (r *Release) MachineNamed(name string) *Machine {
	if i := slices.IndexFunc(r.Machines, func(m *Machine) bool { return m.Name == name }); i >= 0 {
		return r.Machines[i]
	}
	return nil
}

// WithOutdated returns a copy of the machine, in which fleet has cancelled the orders for which outdated() returns true.
func (m *Machine) WithOutdated(outdated func(wire.OrderRecord) bool) *Machine {
	cancel := func(orders []wire.OrderRecord) []wire.OrderRecord {
		orders = slices.Clone(orders)
		for i, o := range orders {
			if outdated(o) {
				orders[i].State = wire.OrderCancelled
				orders[i].Code = wire.OrderOutdated
			}
		}
		return orders
	}
	after := *m
	after.Report.Orders = cancel(m.Report.Orders)
	after.Report.Repeats = cancel(m.Report.Repeats)
	return &after
}
