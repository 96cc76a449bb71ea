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

// healthByVersionNumber returns what is known about each version's health, by number. A version stays unhealthy after its failing
// machines move off it, and only the plane remembers that.
func healthByVersionNumber(r *history.Release) map[int64]releasestate.VersionHealth {
	all := map[int64]releasestate.VersionHealth{}
	for _, number := range r.VersionsAbandonedUnhealthy {
		all[number] = releasestate.VersionHealth{AbandonedWhileFailing: true}
	}

	for _, m := range r.TeamMachines {
		if m.IsReplacedOrExpired() {
			continue
		}

		has := m.InstalledVersion(r.Name)
		health := all[has.Number]
		health.AnyFailing = health.AnyFailing || releasestate.FailsHealthCheck(has)
		health.AnyPassing = health.AnyPassing || !releasestate.FailsHealthCheck(has)
		all[has.Number] = health
	}

	return all
}

// isExemptFromHealthHold reports whether the machine's order runs even if the version is unhealthy, because it is a rollback or the
// user selected the machine by name. See wire.OrderBasis.Urgent.
func (d *Delivery) isExemptFromHealthHold(m *history.Machine) bool {
	isReinstalledByName := d.reinstallSelection != nil && d.reinstallSelection.ListsByName(m)
	return d.Version.IsRollback() || d.TypedSelection.ListsByName(m) || isReinstalledByName
}

// predecessorVersionsByName maps the name of each replacement machine to the version numbers on the machines that it replaced.
func predecessorVersionsByName(r *history.Release) map[string][]int64 {
	numbers := map[string][]int64{}
	for _, old := range r.TeamMachines {
		if name := old.Labels[naming.ReplacedByLabel]; name != "" {
			numbers[name] = append(numbers[name], old.InstalledVersion(r.Name).Number)
		}
	}
	return numbers
}

// replacesMachineThatRan reports whether m replaces a machine that ran v, and has no version yet. Its order then runs even if v is
// unhealthy: it does not spread the version further, and the old hardware may have caused the failure. v can be nil.
// See wire.OrderBasis.InheritedVersion.
func (p *Planner) replacesMachineThatRan(m *history.Machine, v *history.Revision) bool {
	_, isUnconfirmed := m.Labels[naming.UnconfirmedLabel]
	if isUnconfirmed || m.InstalledVersion(p.release.Name).Number != 0 {
		return false
	}
	if v == nil || !history.IsGood(v) {
		return false
	}

	if o := m.LatestOrderFor(v); o != nil && o.ReleaseBasis != nil && o.ReleaseBasis.InheritedVersion { // the old machine may be deleted by now
		return true
	}

	ranVersion := func(has wire.MachineRelease) bool { return has.ReleaseMark == v.Mark() }
	return slices.Contains(p.predecessorVersionsByName[m.Name], v.Mark().Number) || slices.ContainsFunc(p.release.PredecessorReleasesByID[m.ID], ranVersion)
}

// lacksReplacementExemption reports whether the plane is holding an order because its version is unhealthy, although the machine is
// exempt as a replacement (see replacesMachineThatRan). The order lacks that exemption if it was signed before the machine was
// confirmed, or by an older fleet. A sync then replaces the order.
func (p *Planner) lacksReplacementExemption(m *history.Machine, o wire.OrderRecord) bool {
	isExempt := o.ReleaseBasis != nil && o.ReleaseBasis.InheritedVersion
	if !slices.Contains(o.WaitsFor, wire.OrderWaitsHealth) || isExempt {
		return false
	}
	target := pinToFrozenVersion(p.release, m, p.assignableVersions.Assign(m)).Target
	return p.replacesMachineThatRan(m, target) && target.Mark() == *o.Release
}

// HaltedVersion describes a version whose orders the plane is holding because it is unhealthy. See
// releasestate.VersionHealth.BlocksRollout.
type HaltedVersion struct {
	Version           string
	WaitingMachines   []string      // the names of the machines
	RollbackHint      *RollbackHint // nil if there is no rollback
	CanForceWithAgain bool          // fleet release sync --again can install the version anyway
}

func findHaltedVersions(r *history.Release) (halts []HaltedVersion) {
	waiting := map[*history.Revision][]string{}
	for _, m := range r.TeamMachines {
		for _, o := range m.WaitingOrders(r.Name) {
			if slices.Contains(o.WaitsFor, wire.OrderWaitsHealth) && !slices.Contains(o.WaitsFor, wire.OrderWaitsLaterRelease) && !m.IsReplacedOrExpired() {
				v := r.RevisionOf(o)
				waiting[v] = append(waiting[v], m.DisplayName())
			}
		}
	}

	for _, v := range r.Revisions {
		if names := waiting[v]; names != nil {
			halts = append(halts, HaltedVersion{v.Version, names,
				cmp.Or(rollbackHintFor(r, v), rollbackHintByName(r, names...)), history.IsGood(v)})
		}
	}

	return halts
}
