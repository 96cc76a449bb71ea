package planner

import (
	"cmp"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
)

// Diagnose adds to a summary the problems that show only in the per-machine files, such as a machine that has none.
// Without it, fleet would suggest a sync that cannot help.
func Diagnose(r *history.Release, sets Sets, sum *Summary) {
	if sum.Problem != nil {
		return
	}

	moves, err := FindMoves(r, Request{}, sets)
	if err != nil { // a sync fails in the same way
		sum.setProblem(err)
		return
	}

	p := New(r, Request{})
	p.Moves = moves
	sum.Outdated = p.outdatedMachines()

	states, _ := MachineStates(r) // the summary begins with these machines, in this order
	for i, m := range states {
		shown := &sum.Machines[i]
		move := moves[m.ID]
		canMove := move.Entry.Name != ""
		if canMove {
			shown.Remedy = cmp.Or(shown.Remedy, RemedySync)
		}

		if move.Holds && (canMove || !shown.OnItsWay) {
			shown.ForeignEntry = move.Left
			shown.Why = "still has the per-machine file " + move.Left
		}

		needsFrozenVersion := r.InheritedVersion(m.Machine) != "" || (m.frozen && r.FormerVersion(m.Machine).Number != 0)
		switch {
		case p.wouldDowngrade(m):
			shown.Obstacle = errDowngrade(r, m)
			shown.Why = "ran the later version " + phrase.Sanitize(r.FormerVersion(m.Machine).Version) + " under its former ID"
		case needsFrozenVersion && r.FrozenAt(m.Machine) == nil && !shown.OnItsWay:
			shown.Obstacle = errFrozenEmpty(r, m.Machine)
		case missesCopy(r, m) && !shown.OnItsWay:
			shown.Obstacle = fault.Of(tooold.Agent(m.DisplayName(), "to get the per-machine file for its new label or name"))
		case m.Target == nil, m.Target.Content == nil, shown.Remedy == RemedyEach:
		case shown.Remedy == RemedySync, shown.Remedy == RemedyFailed, r.HasLossAfter(m.Target): // a restore can lose a per-machine file that was added later
			shown.Obstacle = fault.Of(obstacle(r, sets, m))
		}
	}
}

// missesCopy reports whether a machine needs a different per-machine file after a change of name or label, but cannot
// get it because its agent is too old to reinstall the current version.
func missesCopy(r *history.Release, m MachineState) bool {
	isCopy := func(v *history.Revision) bool {
		return v.CopiedFrom != 0 && v.Number > m.Has.Number && v.Selects(m.Machine)
	}
	return !m.Report.SupportsRings && m.isUpToDate() && slices.ContainsFunc(r.Revisions, isCopy)
}

func errFrozenEmpty(r *history.Release, m *history.Machine) *fault.Error {
	return fault.New(fault.Refused, "frozen", "%s is %s, and %s has no good version that it can install while frozen",
		m.DisplayName(), FrozenEffect(m, r.Name).Reason, r.Name).
		WithSteps(
			remedy.Fix("publish a version with fleet run --release and specify the machine by name"),
			remedy.Fix("or unfreeze it", "label", m.DisplayName(), releasestate.FreezeLabel+"-"),
		)
}

// CodeUnjoined is the code of the MachineSummary.Obstacle of a machine that cannot get its per-machine file until it
// joins.
const CodeUnjoined = "not_joined"

// obstacle returns why a sync cannot give a machine its good version, or nil.
func obstacle(r *history.Release, sets Sets, m MachineState) error {
	if err := r.CheckFiles(m.Target); err != nil || (m.Target.Entries == 0 && !m.Target.Content.HasSecretEnv()) {
		return err
	}
	if _, unconfirmed := m.Labels[naming.UnconfirmedLabel]; unconfirmed {
		return fault.New(fault.Refused, orderspec.CodeWithheld, "%s has not been confirmed", m.DisplayName())
	}
	if m.Target.Entries == 0 {
		return nil
	}

	if m.Report.Admission != nil {
		return fault.New(fault.Refused, CodeUnjoined, "%s has not joined yet", m.DisplayName())
	}

	entry, err := entryOf(r, sets, m.Target, m.Machine)
	if err == nil && entry.Archive == nil {
		return fault.New(fault.NotFound, orderspec.CodeNoEntry, "%s has no per-machine files for %s", r.Name, m.DisplayName())
	}

	return err
}

func (p *Planner) outdatedMachines() []string {
	return history.NamesOf(history.Filter(p.r.Machines, func(m *history.Machine) bool {
		return slices.ContainsFunc(p.Decide(m), func(d Decision) bool {
			return d.Action == CancelsOrder || (d.Action == Leaves && canForget(p.r, m))
		})
	}))
}

// Unsent is a revision that is stored in the depot, but whose command was interrupted before it submitted the batch. A
// sync does not send it; the user must repeat that command.
type Unsent struct {
	Version string
	Args    []string // for fleet, to repeat a rollback or a promotion; nil for a publication
}

func findUnsent(r *history.Release, machines []MachineState) (list []Unsent) {
	lacking := map[*history.Revision][]*history.Machine{}
	for _, m := range machines {
		if v := m.Latest; isUnsent(v) && v.Content != nil && m.Target != nil && m.LacksVersion(v) {
			lacking[v] = append(lacking[v], m.Machine)
		}
	}

	for _, v := range r.Revisions {
		if lacking[v] == nil {
			continue
		}

		unsent := Unsent{Version: v.Version}
		selection := typable(r, v.Selection(), lacking[v]).Args()
		switch {
		case v.Promotes != 0:
			unsent.Args = append([]string{"release", "promote", v.Mark().String()}, selection...)
		case v.IsRollback() && v == r.Latest():
			unsent.Args = []string{"release", "back", r.Name}
		case v.IsRollback():
			unsent.Args = append([]string{"release", "back", r.Name}, selection...)
		}

		list = append(list, unsent)
	}

	return list
}

// isUnsent reports whether a revision reached the depot, but its batch never reached the plane.
func isUnsent(v *history.Revision) bool { return v.State == history.Unproven && v.Batch == nil }
