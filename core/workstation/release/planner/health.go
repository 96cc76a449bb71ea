package planner

import (
	"cmp"
	"slices"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/release/history"
)

// A version whose health check fails on every machine that has it must not spread. The plane enforces that by holding
// its orders, because no fleet command is running when an offline machine returns. The planner only marks the orders
// that are exempt, and tells the user.

// healthOf returns what is known about each version's health, by number. A version stays unhealthy after its failing
// machines move off it, and only the plane remembers that. An older plane does not report it, so healthOf also infers
// it from the orders that the plane is holding.
func healthOf(r *history.Release) map[int64]releasestate.VersionHealth {
	all := map[int64]releasestate.VersionHealth{}
	for _, number := range r.LeftFailing {
		all[number] = releasestate.VersionHealth{AbandonedWhileFailing: true}
	}

	for _, m := range r.Machines {
		if m.IsRetired() {
			continue
		}

		has := m.Installed(r.Name)
		health := all[has.Number]
		health.AnyFailing = health.AnyFailing || releasestate.FailsHealthCheck(has)
		health.AnyPassing = health.AnyPassing || !releasestate.FailsHealthCheck(has)
		all[has.Number] = health
		for _, o := range m.WaitingOrders(r.Name) {
			health := all[o.Release.Number]
			health.AbandonedWhileFailing = health.AbandonedWhileFailing || slices.Contains(o.WaitsFor, wire.OrderWaitsHealth)
			all[o.Release.Number] = health
		}
	}

	return all
}

// isUrgent reports whether the machine's order runs even if the version is unhealthy, because it is a rollback or the
// user selected the machine by name. See wire.OrderBasis.Urgent.
func (d *Delivery) isUrgent(m *history.Machine) bool {
	return d.Version.IsRollback() || d.UserSelection.ListsByName(m) || (d.reinstall != nil && d.reinstall.ListsByName(m))
}

// replacedVersions maps the name of each replacement machine to the version numbers on the machines that it replaced.
func replacedVersions(r *history.Release) map[string][]int64 {
	numbers := map[string][]int64{}
	for _, old := range r.Machines {
		if name := old.Labels[naming.ReplacedByLabel]; name != "" {
			numbers[name] = append(numbers[name], old.Installed(r.Name).Number)
		}
	}
	return numbers
}

// inheritsVersion reports whether m replaces a machine that ran v, and has no version yet. Its order then runs even if v is
// unhealthy: it does not spread the version further, and the old hardware may have caused the failure. v can be nil.
// See wire.OrderBasis.InheritedVersion.
func (p *Planner) inheritsVersion(m *history.Machine, v *history.Revision) bool {
	_, isUnconfirmed := m.Labels[naming.UnconfirmedLabel]
	if !p.release.PlaneHasSwaps || isUnconfirmed || m.Installed(p.release.Name).Number != 0 {
		return false
	}
	if v == nil || !history.IsGood(v) {
		return false
	}

	if o := m.OrderFor(v); o != nil && o.ReleaseBasis != nil && o.ReleaseBasis.InheritedVersion { // the old machine may be deleted by now
		return true
	}

	ranVersion := func(has wire.MachineRelease) bool { return has.ReleaseMark == v.Mark() }
	return slices.Contains(p.replacedVersionsByName[m.Name], v.Mark().Number) || slices.ContainsFunc(p.release.Reinstalled[m.ID], ranVersion)
}

// isHeldDespiteExemption reports whether the plane is holding an order because its version is unhealthy, although the machine is
// exempt as a replacement (see inheritsVersion). The order lacks that exemption if it was signed before the machine was
// confirmed, or by an older fleet. A sync then replaces the order.
func (p *Planner) isHeldDespiteExemption(m *history.Machine, o wire.OrderRecord) bool {
	if !slices.Contains(o.WaitsFor, wire.OrderWaitsHealth) || (o.ReleaseBasis != nil && o.ReleaseBasis.InheritedVersion) {
		return false
	}
	target := pinToFrozenVersion(p.release, m, p.candidates.Assign(m)).Target
	return p.inheritsVersion(m, target) && target.Mark() == *o.Release
}

// HaltedVersion describes a version whose orders the plane is holding because it is unhealthy. See releasestate.VersionHealth.BlocksRollout.
type HaltedVersion struct {
	Version         string
	WaitingMachines []string      // the names of the machines
	Rollback        *RollbackHint // nil if there is no rollback
	CanSync         bool          // fleet release sync --again can install the version anyway
}

func findHalts(r *history.Release) (halts []HaltedVersion) {
	waiting := map[*history.Revision][]string{}
	for _, m := range r.Machines {
		for _, o := range m.WaitingOrders(r.Name) {
			if slices.Contains(o.WaitsFor, wire.OrderWaitsHealth) && !slices.Contains(o.WaitsFor, wire.OrderWaitsLaterRelease) && !m.IsRetired() {
				v := r.RevisionOf(o)
				waiting[v] = append(waiting[v], m.DisplayName())
			}
		}
	}

	for _, v := range r.Revisions {
		if names := waiting[v]; names != nil {
			halts = append(halts, HaltedVersion{v.Version, names, cmp.Or(rollbackHintFor(r, v), rollbackHintByName(r, names...)), r.HasRings && history.IsGood(v)})
		}
	}

	return halts
}
