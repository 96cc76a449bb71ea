package planner

import (
	"fmt"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/release/history"
)

// RollbackHint is a suggested fleet release back command, which fleet has checked would work for these machines.
type RollbackHint struct {
	From, To                 string
	Machines                 []string
	Args                     []string // the words after "back"
	hasMachineWithoutVersion bool     // one of the machines has no version, and so nothing to roll back
}

// Step returns the rollback as a step. Its text is the prefix, followed by words such as "roll k1, k2 back from v3 to v2".
func (h *RollbackHint) Step(prefix string) remedy.Step {
	text := fmt.Sprintf("%s roll %s back from %s to %s", prefix, phrase.JoinNamesTruncated(h.Machines), h.From, h.To)
	if h.hasMachineWithoutVersion {
		text = fmt.Sprintf("%s install %s instead of %s on %s", prefix, h.To, h.From, phrase.JoinNamesTruncated(h.Machines))
	}
	return remedy.Fix(text, append([]string{"release", "back"}, h.Args...)...)
}

// rollbackHintFor returns the command that rolls back a good version's machines, or nil if they cannot be rolled back.
func rollbackHintFor(r *history.Release, v *history.Revision) *RollbackHint {
	if !history.IsGood(v) || v.OpenedBody == nil {
		return nil
	}

	ring := defaultRollbackSelection(r, v)
	machines, _ := ring.Select(r.TeamMachines) // SetAndValidateBody has parsed each part
	typed := new(withoutLostVersionMachines(r, commandLineSelection(r, ring, machines), v))
	machines, _ = typed.Select(machines)

	args := append([]string{r.Name}, typed.Args()...)
	rollback, err := chooseRollbackUnchecked(r, typed)
	if err != nil || len(machines) == 0 || rollback.From.Mark() != v.Mark() {
		return nil
	}

	return &RollbackHint{From: v.Version, To: rollback.To.Version, Machines: history.NamesOf(machines), Args: args,
		hasMachineWithoutVersion: hasMachineWithoutVersion(r, machines)}
}

func hasMachineWithoutVersion(r *history.Release, machines []*history.Machine) bool {
	return slices.ContainsFunc(machines, func(m *history.Machine) bool { return m.InstalledVersion(r.Name).Number == 0 })
}

// withoutLostVersionMachines removes from a selection the machines that run a lost version newer than v (see
// runsLostVersion), because they need a different rollback than v's machines. A machine stays selected if its lost version
// was itself a rollback of v.
//
// It excludes machines by ID rather than by name. If one of them is later reinstalled under the same name, the rollback
// then covers the new machine, which would otherwise get v.
func withoutLostVersionMachines(r *history.Release, ring history.Selection, v *history.Revision) history.Selection {
	machines, _ := ring.Select(r.TeamMachines) // SetAndValidateBody has parsed each part
	var keepers []string
	for _, m := range machines {
		if runsLostVersion(r, m, v) && !hasLostRollback(r, m, v) {
			keepers = append(keepers, m.ID)
		}
	}
	return ring.Without(keepers)
}

// commandLineSelection returns a selection of a ring's machines that can be written on a command line, for use in a hint.
// It prefers labels to names, so that the command also applies to machines that join later.
func commandLineSelection(r *history.Release, ring history.Selection, machines []*history.Machine) history.Selection {
	for _, part := range ring.Alternatives() {
		if chosen, _ := part.Select(machines); len(chosen) == len(machines) && part.Args() != nil {
			return part
		}
	}
	if ring.HasOnlyExactNames() {
		return history.Selection{Names: history.NamesOf(machines)}
	}
	all := r.AssignableVersions()
	others := history.Filter(r.TeamMachines, func(m *history.Machine) bool {
		return all.Assign(m).LatestSelecting != nil && !slices.Contains(machines, m)
	})
	return history.Selection{Except: history.NamesOf(others)}
}

// failsHealthCheck reports whether the health check of the machine's installed version is running and failing.
func (s MachineState) failsHealthCheck() bool {
	return releasestate.FailsHealthCheck(s.InstalledVersion)
}

// isUnhealthyAtTarget reports whether the machine has the version that it should have, and that version's health check fails.
func (s MachineState) isUnhealthyAtTarget() bool {
	return s.failsHealthCheck() && s.Target != nil && s.InstalledVersion.Number == s.Target.Mark().Number
}

// shouldRollBackTarget reports whether a user who rolls back these machines must mean their current good version, and not a
// later version that failed. It assumes so if all of them run their good version, and its health check fails on at
// least one.
func shouldRollBackTarget(r *history.Release, machines []*history.Machine) (fails bool) {
	all := r.AssignableVersions()
	for _, m := range machines {
		s := stateOf(r, m, all.Assign(m))
		if s.Target == nil || s.LatestSelecting.State == history.Unproven || !s.isUpToDate() {
			return false
		}
		fails = fails || s.isUnhealthyAtTarget()
	}
	return fails
}

// checkRollbackUnambiguous returns an error if it is unclear which version the user wants to roll back with fleet release back
// and no selection. Normally that is "last", the most recent version or promotion. But the user may mean another
// version if some machines should have a newer one than "last", or if another version fails its health check while
// "last" does not.
func checkRollbackUnambiguous(r *history.Release, last *history.Revision) error {
	if !history.IsGood(last) || r.CheckNotHeld(last) != nil {
		return nil
	}

	machines, err := MachineStates(r)
	if err != nil {
		return err
	}

	lastFails := slices.ContainsFunc(machines, func(m MachineState) bool { return m.isUnhealthyAtTarget() && m.Target.Mark() == last.Mark() })
	for _, m := range machines {
		if m.Target == nil || m.Target.TakesBackNumber != 0 {
			continue
		}
		isLikelierCulprit := m.isUnhealthyAtTarget() && !lastFails
		if m.Target.Mark().Number > last.Mark().Number || isLikelierCulprit {
			return fault.Usagef("cannot tell whether to roll back %s or %s; select the machines explicitly", m.Target.Version, last.Version).
				WithSteps(rollbackRemedyStep(r, m.Target), rollbackRemedyStep(r, last))
		}
	}

	return nil
}

// rollbackRemedyStep returns the step that rolls back one version.
func rollbackRemedyStep(r *history.Release, v *history.Revision) remedy.Step {
	if back := rollbackHintFor(r, v); back != nil {
		return back.Step("to")
	}
	return remedy.Inspect("to see the machines with "+v.Version, "release", "ls", r.Name)
}
