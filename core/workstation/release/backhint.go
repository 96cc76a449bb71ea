package release

import (
	"cmp"
	"fmt"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/view"
)

// BackHint is a fleet release back that works for the machines of one good version.
type BackHint struct {
	From, To string
	Machines []string
	Args     []string // the words after "back"
}

// Effect returns words such as "return k1, k2 from v3 to v2".
func (h *BackHint) Effect() string {
	return fmt.Sprintf("return %s from %s to %s", view.Names(h.Machines), h.From, h.To)
}

// Command returns the whole command line.
func (h *BackHint) Command() string {
	return printable.Shell(slices.Concat([]string{"fleet", "release", "back"}, h.Args)...)
}

// hintBack returns nil if the version's machines have no way back.
func (r *Release) hintBack(v *Version) *BackHint {
	if !isGood(v) || v.body == nil {
		return nil
	}
	ring := r.ringOf(v)
	machines, _ := ring.choose(r.machines) // setBody has parsed each part
	typed := new(r.typable(ring, machines))
	args := append([]string{r.Name}, typed.args()...)
	if !r.rings || !r.planeHasRings {
		typed = nil
		args = args[:1]
	}
	way, err := r.planBack(typed)
	if err != nil || len(machines) == 0 || way.from.Mark() != v.Mark() {
		return nil
	}
	return &BackHint{From: v.Version, To: way.To.Version, Machines: labelsOf(machines), Args: args}
}

// typable returns a selection for a command line that has the machines of a ring. Their names would not do, because
// machines that come later would get the version that is taken back.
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

// failsCheck reports whether the machine has its version, and that version's check runs and fails.
func (s machineState) failsCheck() bool { return s.State == standing.Unhealthy && !s.has.CheckStopped }

// checkOneSuspect returns an error if a person who selects no machines can well mean another version than the last
// change. That is a later version on pilots, or a version that fails its check while the last change passes.
func (r *Release) checkOneSuspect(last *Version) error {
	if !isGood(last) || r.checkNotHeld(last) != nil {
		return nil
	}
	machines, err := r.survey()
	if err != nil {
		return err
	}
	machines = slices.DeleteFunc(machines, func(m machineState) bool { return m.target == nil })
	lastFails := slices.ContainsFunc(machines, func(m machineState) bool { return m.target.Mark() == last.Mark() && m.failsCheck() })
	seen := map[int64]bool{last.Mark().Number: true}
	for _, m := range machines {
		number := m.target.Mark().Number
		isSuspect := number > last.Mark().Number || m.failsCheck() && !lastFails
		if !isSuspect || seen[number] {
			continue
		}
		seen[number] = true
		if other := r.hintBack(m.target); other != nil {
			return r.errTwoSuspects(last, other)
		}
	}
	return nil
}

func (r *Release) errTwoSuspects(last *Version, other *BackHint) error {
	forLast := ""
	if own := r.hintBack(last); own != nil {
		forLast = "to " + own.Effect() + ": " + own.Command()
	}
	return fault.Usagef("you can mean %s or %s, so select the machines that go back", other.From, last.Version).
		WithHint("to %s: %s\n%s", other.Effect(), other.Command(), cmp.Or(forLast, "to see the other machines: fleet release ls "+r.Name))
}
