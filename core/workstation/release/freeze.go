package release

import (
	"cmp"
	"fmt"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/view"
)

// A frozen machine changes its version only by a command that names it. No document records a freeze: versions still select
// the machine, so it stays in the release, and catches up when its label goes. Two places apply the rule. Each batch passes
// dropFrozen, and stateOf takes the machine's present version as its target, so that a sync only repairs that version.

func (m *machine) isFrozen(release string) bool {
	return standing.Freezes(m.Labels, release) && m.has(release).Version != ""
}

// names reports whether a selection has the machine's name or ID. A pattern does not name a machine.
func (s Selection) names(m *machine) bool {
	return slices.Contains(s.Names, m.Name) || slices.Contains(s.Names, m.ID)
}

// typedSelection returns the selection of a revision, unless it is unreadable, or fleet has put it together.
func (v *Revision) typedSelection() Selection {
	if v.body == nil || len(v.Selection().Or) > 0 {
		return Selection{}
	}
	return v.Selection()
}

// unfrozen returns the machines that a command with this selection may change.
func (r *Release) unfrozen(machines []*machine, typed Selection) []*machine {
	return keep(machines, func(m *machine) bool { return !m.isFrozen(r.Name) || typed.names(m) })
}

// changesVersion is false for repairs and removals, which neither a freeze nor a machine's window holds back.
func (d *delivery) changesVersion() bool { return !d.repeats && !d.version.removes() }

// dropFrozen removes the machines that must keep their versions, and returns them.
func (d *delivery) dropFrozen() (frozen []*machine) {
	stays := func(m *machine) bool { return d.changesVersion() && m.isFrozen(d.version.Release) && !d.typed.names(m) }
	frozen = keep(d.machines, stays)
	d.machines = slices.DeleteFunc(slices.Clone(d.machines), stays)
	return frozen
}

func (ready *prepared) freezeWarnings() []string {
	named := keep(ready.machines, func(m *machine) bool { return m.isFrozen(ready.version.Release) })
	if len(named) == 0 || !ready.changesVersion() {
		return nil
	}
	return []string{fmt.Sprintf("warning: %s overrides the freeze of %s", ready.version.Mark(), view.Names(labelsOf(named)))}
}

func frozenEffect(m *machine, release string) Effect {
	return Effect{Action: Skipped, Reason: "frozen at " + m.has(release).Version}
}

func errAllFrozen(v *Revision, machines []*machine) error {
	return fault.New(fault.Refused, "frozen", "%s is not published, because all its machines are frozen: %s", v.Mark(), view.Names(labelsOf(machines))).
		WithSteps(
			remedy.Fix("to override the freeze once, name the machines"),
			remedy.Fix("to end the freeze", slices.Concat([]string{"label"}, nameset.Fold(labelsOf(machines)), []string{standing.FreezeLabel + "-"})...),
		)
}

// frozenAt returns the good version that a frozen machine has, or nil.
func (r *Release) frozenAt(m *machine) *Revision {
	if !m.isFrozen(r.Name) {
		return nil
	}
	return r.goodVersionOn(m)
}

// goodVersionOn returns the version that a machine has, or nil if that version is not good or has ended.
func (r *Release) goodVersionOn(m *machine) *Revision {
	number := m.has(r.Name).Number
	installed := slices.DeleteFunc(slices.Clone(r.revisions), func(v *Revision) bool { return v.Mark().Number != number || !isGood(v) })
	if len(installed) == 0 || number < r.floor() {
		return nil
	}
	return cmp.Or(candidates(installed).assign(m).target, installed[0])
}

// replacedOn returns versionDoc.Replaces for a revision that these machines get. Nothing else remembers where a frozen
// machine was, because it has skipped the versions in between.
func (r *Release) replacedOn(machines []*machine) (numbers []int64) {
	for _, m := range machines {
		installed := r.frozenAt(m)
		if installed == nil {
			continue
		}
		numbers = append(numbers, installed.Number)
		for _, earlier := range r.replacedBy(installed) {
			if isHotfix := len(earlier.Replaces) > 0; !isHotfix { // a series of hotfixes keeps the version before the first one
				numbers = append(numbers, earlier.Number)
			}
		}
	}
	slices.Sort(numbers)
	return slices.Compact(numbers)
}

// replacedBy returns the revisions in a hotfix's Replaces that the depot has.
func (r *Release) replacedBy(hotfix *Revision) (list []*Revision) {
	for _, number := range hotfix.Replaces {
		if v := r.revision(number); v != nil {
			list = append(list, v)
		}
	}
	return list
}

// pin makes the version of a frozen machine its target.
func (r *Release) pin(m *machine, a assignment) assignment {
	v := r.frozenAt(m)
	if v == nil {
		return a
	}
	a.target = v
	// Only a version for which the machine has an order can still change it.
	ordered := func(other *Revision) bool { return other.Mark().Number > v.Mark().Number && m.orderFor(other) != nil }
	a.latest = cmp.Or(find(r.revisions, ordered), v)
	return a
}

// shownState returns the state for fleet release ls.
func (s machineState) shownState() string {
	lacksEntry := s.State == standing.Behind && s.installed() != nil
	if !s.isFrozen(s.has.Name) || lacksEntry {
		return s.State
	}
	return s.WhileFrozen(s.has)
}

// isLeftBy is false if all machines of a rollback are frozen at other versions, so that the rollback says nothing about rollback.from.
func (r *Release) isLeftBy(rollback Rollback) bool {
	machines := r.machinesOf(rollback.For)
	skipped := keep(machines, func(m *machine) bool {
		return m.isFrozen(r.Name) && m.has(r.Name).Number != rollback.from.Mark().Number
	})
	return len(skipped) == 0 || len(skipped) < len(machines)
}

// doubtFrozenRollback returns Plan.Doubt if a rollback may give a frozen machine a version that it has skipped.
func (r *Release) doubtFrozenRollback(plan *Plan) string {
	frozen := map[string]bool{}
	for _, m := range r.machines {
		frozen[m.ID] = m.isFrozen(r.Name)
	}
	for _, o := range plan.Outcomes {
		if frozen[o.ID] && o.Action == Installs && o.From != o.To {
			return fmt.Sprintf("%s is frozen, and may never have had %s; --to VERSION chooses another version", o.Name, o.To)
		}
	}
	return ""
}

// rejoinSteps returns the commands that take machines from their hotfixes to the versions of their rings.
func (r *Release) rejoinSteps(machines []machineState) (steps []remedy.Step) {
	type change struct{ from, to *Revision }
	var changes []change
	names := map[change][]string{}
	rings := slices.DeleteFunc(r.candidates(), func(v *Revision) bool { return v.body == nil || v.Selection().namesOnly() })
	for _, m := range machines {
		c := change{m.target, rings.assign(m.machine).target}
		if m.isFrozen(r.Name) || c.to == nil || !isGood(c.to) || c.from.Version == c.to.Version {
			continue
		}
		if names[c] == nil {
			changes = append(changes, c)
		}
		names[c] = append(names[c], m.label())
	}
	for _, c := range changes {
		text := fmt.Sprintf("%s stays on %s until the next version; for the version of the others", c.from.Mark(), view.Names(names[c]))
		steps = append(steps, remedy.Fix(text, slices.Concat([]string{"release", "back", r.Name}, nameset.Fold(names[c]), []string{"--to", c.to.Version})...))
	}
	return steps
}
