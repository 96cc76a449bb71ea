package history

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
)

// Machine combines a machine's signed entry in the team directory with the plane's report about it.
type Machine struct {
	// ID, Name and Labels come from the team directory, not from the plane.
	ID, Name    string
	Labels      map[string]string
	Report      wire.ReleaseMachine
	AudienceKey string // the machine's audience and encryption key; empty if this workstation does not know them
}

// DisplayName returns the machine's name, or else its ID.
func (m *Machine) DisplayName() string { return cmp.Or(m.Name, m.ID) }

// MachinesOf returns the machines of a selection that is known to be valid.
func (r *Release) MachinesOf(s Selection) []*Machine {
	machines, _ := s.Select(r.TeamMachines)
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

// HasLabel reports whether the machine has a label, given as KEY=VALUE.
func (m *Machine) HasLabel(label string) bool {
	key, value, isLabel := strings.Cut(label, "=")
	own, has := m.Labels[key]
	return isLabel && has && own == value
}

// HasMachineForEntry reports whether a per-machine file's name matches any machine, either as its name or as a KEY=VALUE
// label.
func (r *Release) HasMachineForEntry(name string) bool {
	return slices.ContainsFunc(r.TeamMachines, func(m *Machine) bool { return m.Name == name || m.HasLabel(name) })
}

// IsReplacedOrExpired reports whether releases should ignore a machine, because it was replaced, or its admission expired before
// it joined.
func (m *Machine) IsReplacedOrExpired() bool {
	_, replaced := m.Labels[naming.ReplacedByLabel]
	return replaced || m.IsAdmissionExpired()
}

// IsOrderOf reports whether an order belongs to a release.
func IsOrderOf(o wire.OrderRecord, release string) bool {
	return o.Release != nil && o.Release.Name == release
}

// hasSelfChosenName reports whether the machine chose its own name, and no user has confirmed it yet. Such a name cannot be
// trusted.
func (m *Machine) hasSelfChosenName() bool {
	return m.Labels[naming.UnconfirmedLabel] == naming.UnconfirmedNameValue
}

// IsAdmissionExpired reports whether the machine's admission has expired unused.
func (m *Machine) IsAdmissionExpired() bool {
	return m.Report.Admission != nil && m.Report.Admission.Expired
}

// HasUnknownVersions reports whether the machine was admitted again after a restore, and has not checked in since. Unlike
// a new machine, it may already have its versions, or later ones.
func (m *Machine) HasUnknownVersions() bool {
	return m.Report.Presence == wire.Never && m.Report.AdmittedAt.Equal(time.Unix(0, 0))
}

// InstalledVersion returns the machine's version of a release. Its number is 0 if there is none.
func (m *Machine) InstalledVersion(release string) wire.MachineRelease {
	if i := slices.IndexFunc(m.Report.HasReleases, func(has wire.MachineRelease) bool { return has.Name == release }); i >= 0 {
		return m.Report.HasReleases[i]
	}
	return wire.MachineRelease{}
}

// LatestOrderFor returns the machine's latest order for a version, or nil.
func (m *Machine) LatestOrderFor(v *Revision) *wire.OrderRecord {
	return releasestate.OrderForVersion(m.Report.Orders, v.Mark())
}

// OpenOrFailedReinstall returns the latest order that installs the machine's current version again, as --again does. It returns nil
// if there is no such order, or if it succeeded.
func (m *Machine) OpenOrFailedReinstall(release string) *wire.OrderRecord {
	return releasestate.OrderForVersion(m.Report.RepeatInstallOrders, m.InstalledVersion(release).ReleaseMark)
}

// WaitingOrders returns the machine's orders for a release that are still queued at the plane.
func (m *Machine) WaitingOrders(release string) []wire.OrderRecord {
	return slices.DeleteFunc(slices.Concat(m.Report.Orders, m.Report.RepeatInstallOrders), func(o wire.OrderRecord) bool {
		return o.Release == nil || o.Release.Name != release || o.State != wire.OrderWaiting
	})
}

// LacksVersionAndOrder reports whether the machine needs an order for v: it has neither v nor a later version, and no order for
// v is waiting or running.
func (m *Machine) LacksVersionAndOrder(v *Revision) bool {
	return m.InstalledVersion(v.Release).Number < v.Mark().Number && !releasestate.IsOrderOpen(m.LatestOrderFor(v))
}

// MachineNamed returns the team's machine with this name, or nil.
func (r *Release) MachineNamed(name string) *Machine {
	if i := slices.IndexFunc(r.TeamMachines, func(m *Machine) bool { return m.Name == name }); i >= 0 {
		return r.TeamMachines[i]
	}
	return nil
}

// WithOutdatedOrdersCancelled returns a copy of the machine as it would look after fleet cancelled the orders for which
// outdated() is true. The planner uses the copy to decide which new orders the machine will need.
func (m *Machine) WithOutdatedOrdersCancelled(outdated func(wire.OrderRecord) bool) *Machine {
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
	after.Report.RepeatInstallOrders = cancel(m.Report.RepeatInstallOrders)
	return &after
}
