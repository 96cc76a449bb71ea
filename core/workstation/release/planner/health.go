package planner

import (
	"cmp"
	"slices"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/release/history"
)

// The plane holds the orders of a version that is unhealthy everywhere, because no command runs when a machine returns. The
// planner only marks the orders that are exempt, and tells the person.

// healthOf returns the evidence about each version, by number. Only the plane remembers the machines that left a failing
// version. An older plane does not report them, but the orders that it holds show the fact too.
func healthOf(r *history.Release) map[int64]releasestate.Health {
	all := map[int64]releasestate.Health{}
	for _, number := range r.LeftFailing {
		all[number] = releasestate.Health{LeftFailing: true}
	}
	for _, m := range r.Machines {
		if m.IsRetired() {
			continue
		}
		has := m.Installed(r.Name)
		health := all[has.Number]
		health.Fails = health.Fails || releasestate.FailsCheck(has)
		health.Passes = health.Passes || !releasestate.FailsCheck(has)
		all[has.Number] = health
		for _, o := range m.WaitingFor(r.Name) {
			health := all[o.Release.Number]
			health.LeftFailing = health.LeftFailing || slices.Contains(o.WaitsFor, wire.OrderWaitsHealth)
			all[o.Release.Number] = health
		}
	}
	return all
}

// isUrgent returns wire.OrderBasis.Urgent.
func (d *Delivery) isUrgent(m *history.Machine) bool {
	return d.Version.IsRollback() || d.Typed.NamesMachine(m) || (d.again != nil && d.again.NamesMachine(m))
}

// replacedVersions returns the numbers of the versions on replaced machines, by the names of their replacements.
func replacedVersions(r *history.Release) map[string][]int64 {
	numbers := map[string][]int64{}
	for _, old := range r.Machines {
		if name := old.Labels[naming.ReplacedLabel]; name != "" {
			numbers[name] = append(numbers[name], old.Installed(r.Name).Number)
		}
	}
	return numbers
}

// inherits returns wire.OrderBasis.Inherited for an order that catches up with v, which can be nil. Such an order does not spread
// the version, and the old hardware may have caused the failure.
func (p *Planner) inherits(m *history.Machine, v *history.Revision) bool {
	_, isUnconfirmed := m.Labels[naming.UnconfirmedLabel]
	if !p.r.PlaneHasSwaps || isUnconfirmed || m.Installed(p.r.Name).Number != 0 {
		return false
	}
	if v == nil || !history.IsGood(v) {
		return false
	}
	if o := m.OrderFor(v); o != nil && o.Basis != nil && o.Basis.Inherited { // the old machine may be deleted by now
		return true
	}
	ranVersion := func(has wire.MachineRelease) bool { return has.ReleaseMark == v.Mark() }
	return slices.Contains(p.replaced[m.Name], v.Mark().Number) || slices.ContainsFunc(p.Reinstalled[m.ID], ranVersion)
}

// isHeldInVain reports whether the plane holds an order for the version's health, and would not hold a new order. That happens if
// the order was signed before the machine was confirmed, or by an older fleet.
func (p *Planner) isHeldInVain(m *history.Machine, o wire.OrderRecord) bool {
	if !slices.Contains(o.WaitsFor, wire.OrderWaitsHealth) || (o.Basis != nil && o.Basis.Inherited) {
		return false
	}
	target := pin(p.r, m, p.all.Assign(m)).Target
	return p.inherits(m, target) && target.Mark() == *o.Release
}

// Halt is a version whose orders the plane holds, because of releasestate.Health.Holds.
type Halt struct {
	Version string
	Waiting []string  // the names of the machines
	Back    *BackHint // nil if there is no rollback
	CanSync bool      // fleet release sync --again installs the version all the same
}

func findHalts(r *history.Release) (halts []Halt) {
	waiting := map[*history.Revision][]string{}
	for _, m := range r.Machines {
		for _, o := range m.WaitingFor(r.Name) {
			if slices.Contains(o.WaitsFor, wire.OrderWaitsHealth) && !slices.Contains(o.WaitsFor, wire.OrderWaitsRelease) && !m.IsRetired() {
				v := r.RevisionOf(o)
				waiting[v] = append(waiting[v], m.DisplayName())
			}
		}
	}
	for _, v := range r.Revisions {
		if names := waiting[v]; names != nil {
			halts = append(halts, Halt{v.Version, names, cmp.Or(hintBack(r, v), hintBackByName(r, names...)), r.HasRings && history.IsGood(v)})
		}
	}
	return halts
}
