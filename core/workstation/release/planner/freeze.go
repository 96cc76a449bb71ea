package planner

import (
	"cmp"
	"fmt"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/view"
)

// Unfrozen returns the machines that a command with this selection may change.
func Unfrozen(r *history.Release, machines []*history.Machine, typed history.Selection) []*history.Machine {
	return history.Filter(machines, func(m *history.Machine) bool { return !m.IsFrozen(r.Name) || typed.NamesMachine(m) })
}

// ChangesVersion is false for repairs and removals, which neither a freeze nor a machine's window holds back.
func (d *Delivery) ChangesVersion() bool { return !d.Repeats && !d.Version.Removes() }

// DropFrozen removes the machines that must keep their versions, and returns them.
func (d *Delivery) DropFrozen() (frozen []*history.Machine) {
	stays := func(m *history.Machine) bool {
		return d.ChangesVersion() && m.IsFrozen(d.Version.Release) && !d.Typed.NamesMachine(m)
	}
	frozen = history.Filter(d.Machines, stays)
	d.Machines = slices.DeleteFunc(slices.Clone(d.Machines), stays)
	return frozen
}

// FrozenEffect describes a machine that a freeze keeps from its order.
func FrozenEffect(m *history.Machine, release string) Effect {
	return Effect{Action: Skipped, Reason: "frozen at " + m.Installed(release).Version}
}

// ErrAllFrozen returns the error for a version that no machine could prove.
func ErrAllFrozen(v *history.Revision, machines []*history.Machine) error {
	return fault.New(fault.Refused, "frozen", "%s is not published, because all its machines are frozen: %s", v.Mark(), view.Names(history.NamesOf(machines))).
		WithSteps(
			remedy.Fix("to override the freeze once, name the machines"),
			remedy.Fix("to end the freeze", slices.Concat([]string{"label"}, nameset.Fold(history.NamesOf(machines)), []string{standing.FreezeLabel + "-"})...),
		)
}

// pin makes the version of a frozen machine its target.
func pin(r *history.Release, m *history.Machine, a history.Assignment) history.Assignment {
	v := r.FrozenAt(m)
	if v == nil {
		return a
	}
	a.Target = v
	// Only a version for which the machine has an order can still change it.
	ordered := func(other *history.Revision) bool {
		return other.Mark().Number > v.Mark().Number && m.OrderFor(other) != nil
	}
	a.Latest = cmp.Or(history.Find(r.Revisions, ordered), v)
	return a
}

// ShownState returns the state for fleet release ls.
func (s MachineState) ShownState() string {
	lacksEntry := s.State == standing.Behind && s.current() != nil
	if !s.IsFrozen(s.Has.Name) || lacksEntry {
		return s.State
	}
	return s.WhileFrozen(s.Has)
}

// IsLeftBy is false if all machines of a rollback are frozen at other versions, so that the rollback says nothing about rollback.from.
func IsLeftBy(r *history.Release, rollback Rollback) bool {
	machines := r.MachinesOf(rollback.For)
	skipped := history.Filter(machines, func(m *history.Machine) bool {
		return m.IsFrozen(r.Name) && m.Installed(r.Name).Number != rollback.From.Mark().Number
	})
	return len(skipped) == 0 || len(skipped) < len(machines)
}

// DoubtFrozenRollback returns Plan.Doubt if a rollback may give a frozen machine a version that it has skipped.
func DoubtFrozenRollback(r *history.Release, plan *Preview) string {
	frozen := map[string]bool{}
	for _, m := range r.Machines {
		frozen[m.ID] = m.IsFrozen(r.Name)
	}
	for _, o := range plan.Outcomes {
		if frozen[o.ID] && o.Action == Installs && o.From != o.To {
			return fmt.Sprintf("%s is frozen, and may never have had %s; --to VERSION chooses another version", o.Name, o.To)
		}
	}
	return ""
}

// RejoinSteps returns the commands that take machines from their hotfixes to the versions of their rings.
func RejoinSteps(r *history.Release, machines []MachineState) (steps []remedy.Step) {
	type change struct{ from, to *history.Revision }
	var changes []change
	names := map[change][]string{}
	rings := slices.DeleteFunc(r.Candidates(), func(v *history.Revision) bool { return v.Content == nil || v.Selection().NamesOnly() })
	for _, m := range machines {
		c := change{m.Target, rings.Assign(m.Machine).Target}
		if m.IsFrozen(r.Name) || c.to == nil || !history.IsGood(c.to) || c.from.Version == c.to.Version {
			continue
		}
		if names[c] == nil {
			changes = append(changes, c)
		}
		names[c] = append(names[c], m.DisplayName())
	}
	for _, c := range changes {
		text := fmt.Sprintf("%s stays on %s until the next version; for the version of the others", c.from.Mark(), view.Names(names[c]))
		steps = append(steps, remedy.Fix(text, slices.Concat([]string{"release", "back", r.Name}, nameset.Fold(names[c]), []string{"--to", c.to.Version})...))
	}
	return steps
}
