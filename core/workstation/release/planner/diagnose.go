package planner

import (
	"cmp"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
)

// AddSyncObstacles adds to a summary the problems that show only in the per-machine files, such as a machine that has none.
// Without it, fleet would suggest a sync that cannot help.
func AddSyncObstacles(r *history.Release, sets EntrySets, sum *Summary) {
	if sum.BlockingProblem != nil {
		return
	}

	moves, err := FindEntryMoves(r, SyncRequest{}, sets)
	if err != nil { // a sync fails in the same way
		sum.setProblem(err)
		return
	}

	p := New(r, SyncRequest{})
	p.EntryMovesByMachine = moves
	sum.MachinesToCancelOrRemove = p.machinesToCancelOrRemove()

	states, _ := MachineStates(r) // the summary begins with these machines, in this order
	for i, m := range states {
		shown := &sum.Machines[i]
		move := moves[m.ID]
		canMove := move.NewEntry.Name != ""
		if canMove {
			shown.RemedyKind = cmp.Or(shown.RemedyKind, RemedySync)
		}

		if move.FormerEntryInstalled && (canMove || !shown.OrderOnItsWay) {
			shown.ForeignEntryName = move.FormerNameOrLabel
			shown.Why = "still has the per-machine file " + move.FormerNameOrLabel
		}

		hasFrozenFormerVersion := m.frozen && r.ApplicableFormerVersion(m.Machine).Number != 0
		needsFrozenVersion := r.InheritedFrozenVersion(m.Machine) != "" || hasFrozenFormerVersion
		switch {
		case m.HasUnknownVersions():
		case p.wouldDowngrade(m):
			shown.SyncObstacle = errDowngrade(r, m)
			shown.Why = "ran the later version " + phrase.Sanitize(r.ApplicableFormerVersion(m.Machine).Version) + " under its former ID"
		case needsFrozenVersion && r.FrozenVersion(m.Machine) == nil && !shown.OrderOnItsWay:
			shown.SyncObstacle = errFrozenWithoutVersion(r, m.Machine)
		case m.Target == nil, m.Target.OpenedBody == nil, shown.RemedyKind == RemedyEach:
		case shown.RemedyKind == RemedySync, shown.RemedyKind == RemedyFailed, r.HasAcceptedLossAfter(m.Target):
			// A restore can lose a per-machine file that was added later.
			shown.SyncObstacle = fault.Of(syncObstacle(r, sets, m))
		}
	}
}

func errFrozenWithoutVersion(r *history.Release, m *history.Machine) *fault.Error {
	return fault.New(fault.Refused, "frozen", "%s is %s, and %s has no good version that it can install while frozen",
		m.DisplayName(), SkippedAsFrozenEffect(m, r.Name).Reason, r.Name).
		WithSteps(
			remedy.Fix("publish a version with fleet run --release and specify the machine by name"),
			remedy.Fix("or unfreeze it", "label", m.DisplayName(), releasestate.FreezeLabel+"-"),
		)
}

// CodeUnjoined is the code of the MachineSummary.SyncObstacle of a machine that cannot get its per-machine file until it
// joins.
const CodeUnjoined = "not_joined"

// syncObstacle returns why a sync cannot give a machine its good version, or nil.
func syncObstacle(r *history.Release, sets EntrySets, m MachineState) error {
	if err := r.CheckFilesStored(m.Target); err != nil {
		return err
	}
	if m.Target.EntriesRevision == 0 && !m.Target.OpenedBody.HasSecretEnv() {
		return nil
	}
	if _, unconfirmed := m.Labels[naming.UnconfirmedLabel]; unconfirmed {
		return fault.New(fault.Refused, orderspec.CodeWithheld, "%s has not been confirmed", m.DisplayName())
	}
	if m.Target.EntriesRevision == 0 {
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

func (p *Planner) machinesToCancelOrRemove() []string {
	return history.NamesOf(history.Filter(p.release.TeamMachines, func(m *history.Machine) bool {
		return slices.ContainsFunc(p.Decide(m), func(d Decision) bool {
			return d.Action == ActionCancelOrder || d.Action == ActionLeave
		})
	}))
}

// UnsentRevision is a revision that is stored in the depot, but whose command was interrupted before it submitted the batch. A
// sync does not send it; the user must repeat that command.
type UnsentRevision struct {
	Version    string
	RepeatArgs []string // for fleet, to repeat a rollback or a promotion; nil for a publication
}

func findUnsentRevisions(r *history.Release, machines []MachineState) (list []UnsentRevision) {
	lacking := map[*history.Revision][]*history.Machine{}
	for _, m := range machines {
		v := m.LatestSelecting
		canBeSent := isBatchUnsent(v) && v.OpenedBody != nil
		if canBeSent && m.Target != nil && m.LacksVersionAndOrder(v) {
			lacking[v] = append(lacking[v], m.Machine)
		}
	}

	for _, v := range r.Revisions {
		if lacking[v] == nil {
			continue
		}

		unsent := UnsentRevision{Version: v.Version}
		selection := commandLineSelection(r, v.Selection(), lacking[v]).Args()
		switch {
		case v.PromotesNumber != 0:
			unsent.RepeatArgs = append([]string{"release", "promote", v.Mark().String()}, selection...)
		case v.IsRollback() && v == r.LatestVersionChange():
			unsent.RepeatArgs = []string{"release", "back", r.Name}
		case v.IsRollback():
			unsent.RepeatArgs = append([]string{"release", "back", r.Name}, selection...)
		}

		list = append(list, unsent)
	}

	return list
}

// isBatchUnsent reports whether a revision reached the depot, but its batch never reached the plane.
func isBatchUnsent(v *history.Revision) bool { return v.State == history.Unproven && v.Batch == nil }
