package release

import (
	"fmt"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/workstation/view"
)

// BackHint is a fleet release back that works for the machines of one good version.
type BackHint struct {
	From, To string
	Machines []string
	Args     []string // the words after "back"
}

// Step returns the rollback as a step. Its text is the prefix, followed by words such as "return k1, k2 from v3 to v2".
func (h *BackHint) Step(prefix string) remedy.Step {
	text := fmt.Sprintf("%s return %s from %s to %s", prefix, view.Names(h.Machines), h.From, h.To)
	return remedy.Fix(text, append([]string{"release", "back"}, h.Args...)...)
}

// hintBack returns nil if the version's machines have no rollback.
func (r *Release) hintBack(v *Revision) *BackHint {
	if !isGood(v) || v.body == nil {
		return nil
	}
	ring := r.ringOf(v)
	machines, _ := ring.choose(r.machines) // setBody has parsed each part
	typed := new(r.withoutKeepers(r.typable(ring, machines), v))
	machines, _ = typed.choose(machines)
	args := append([]string{r.Name}, typed.args()...)
	if !r.rings || !r.planeHasRings {
		typed = nil
		args = args[:1]
	}
	rollback, err := r.chooseRollback(typed)
	if err != nil || len(machines) == 0 || rollback.from.Mark() != v.Mark() {
		return nil
	}
	return &BackHint{From: v.Version, To: rollback.To.Version, Machines: labelsOf(machines), Args: args}
}

// withoutKeepers excludes the machines that have a lost version later than v, because they need a different rollback.
// Machines whose lost version was itself a rollback stay selected. It excludes by ID, so that a new disk with the same name
// does not get v.
func (r *Release) withoutKeepers(ring Selection, v *Revision) Selection {
	machines, _ := ring.choose(r.machines) // setBody has parsed each part
	var keepers []string
	for _, m := range machines {
		if r.keepsLost(m, v) && !r.hasLostBack(m, v) {
			keepers = append(keepers, m.ID)
		}
	}
	return ring.without(keepers)
}

// typable returns a selection of a ring's machines that fits on a command line. It prefers labels to names, so that the
// rollback also applies to machines that join later.
func (r *Release) typable(ring Selection, machines []*machine) Selection {
	for _, part := range ring.parts() {
		if chosen, _ := part.choose(machines); len(chosen) == len(machines) && part.args() != nil {
			return part
		}
	}
	if ring.namesOnly() {
		return Selection{Names: labelsOf(machines)}
	}
	all := r.candidates()
	others := keep(r.machines, func(m *machine) bool { return all.assign(m).latest != nil && !slices.Contains(machines, m) })
	return Selection{Except: labelsOf(others)}
}

// failsCheck reports whether the check of the version that the machine has runs and fails.
func (s machineState) failsCheck() bool { return s.has.Unhealthy && !s.has.CheckStopped }

// failsAtTarget reports whether the machine has the version that it should have, and fails that version's check.
func (s machineState) failsAtTarget() bool {
	return s.failsCheck() && s.target != nil && s.has.Number == s.target.Mark().Number
}

// blamesTarget reports whether a rollback of these machines must mean their good version, and not a later failed version.
// That is so if all of them have their good version, and its health check fails on at least one.
func (r *Release) blamesTarget(machines []*machine) (fails bool) {
	all := r.candidates()
	for _, m := range machines {
		s := r.stateOf(m, all.assign(m))
		if s.target == nil || s.latest.state == Unproven || !s.isUpToDate() {
			return false
		}
		fails = fails || s.failsAtTarget()
	}
	return fails
}

// checkOneSuspect returns an error if a rollback without a selection is ambiguous: pilots have a later version than the last
// change, or only another version fails its health check.
func (r *Release) checkOneSuspect(last *Revision) error {
	if !isGood(last) || r.checkNotHeld(last) != nil {
		return nil
	}
	machines, err := r.survey()
	if err != nil {
		return err
	}
	lastFails := slices.ContainsFunc(machines, func(m machineState) bool { return m.failsAtTarget() && m.target.Mark() == last.Mark() })
	for _, m := range machines {
		if m.target == nil || m.target.TakesBack != 0 {
			continue
		}
		if m.target.Mark().Number > last.Mark().Number || m.failsAtTarget() && !lastFails {
			return fault.Usagef("fleet cannot tell whether to take back %s or %s, so select the machines", m.target.Version, last.Version).
				WithSteps(r.rollbackStep(m.target), r.rollbackStep(last))
		}
	}
	return nil
}

// rollbackStep returns the step that rolls back one version.
func (r *Release) rollbackStep(v *Revision) remedy.Step {
	if back := r.hintBack(v); back != nil {
		return back.Step("to")
	}
	return remedy.Look("to see the machines of "+v.Version, "release", "ls", r.Name)
}
