package advice

import (
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

func (f *Facts) allReleaseItems() (items []Item) {
	teamSyncFailed := f.Team != nil && f.Team.SyncErr != nil
	hasOtherItem := f.ClockSkewErr != nil || depot.SeemsDown(f.ReleasesErr) || teamSyncFailed
	if f.ReleasesErr != nil && !hasOtherItem {
		items = append(items, f.depotErrorItem("release_unreadable", "cannot read the releases", f.ReleasesErr, "release", "ls"))
	}
	for _, r := range f.Releases {
		items = append(items, f.releaseItems(r)...)
	}
	return items
}

func (f *Facts) releaseItems(r planner.Summary) []Item {
	if r.BlockingProblem != nil {
		return []Item{f.blockedReleaseItem(r)}
	}
	return slices.Concat(f.ambiguousNameItems(r), f.staleEachFileItems(r), f.wrongVersionItems(r), f.unfinishedSyncItems(r),
		f.haltedVersionItems(r), f.stalledUnprovenVersionItems(r), f.awaitingWindowItems(r))
}

// ItemsForRelease returns the items of one release, with the same steps as the overview gives this caller.
func ItemsForRelease(caller Caller, r planner.Summary) []Item {
	f := &Facts{Caller: caller}
	items := f.releaseItems(r)
	if i := slices.IndexFunc(r.Machines, isUnhealthy); i >= 0 && r.BlockingProblem == nil {
		m := r.Machines[i]
		steps, _ := f.unhealthyReleaseSteps(r, m, exampleMachine{nameOrIDArg: argOrMalformed(m.Name), managerToAsk: caller.fullMemberToAsk()})
		items = append(items, newItem(wire.ConcernHealth, m.Name+" is unhealthy", steps...))
	}
	return items
}

// ambiguousNameItems returns an item for each name in a version that could mean either of two machines.
func (f *Facts) ambiguousNameItems(r planner.Summary) (items []Item) {
	for _, a := range r.Ambiguities {
		it := machinesItem("release_ambiguous", "with an ambiguous name in "+r.Name, a.MachineNames, remedy.Inspect(a.Description))
		it.Steps = append(it.Steps, f.Caller.assignPerformers(a.ResolutionSteps, f.Caller.fullMemberToAsk())...)
		items = append(items, it)
	}
	return items
}

// stalledUnprovenVersionItems returns an item for each unproven version that some machines are missing, and that no machine
// has an order for. Such a version can never become good by itself.
func (f *Facts) stalledUnprovenVersionItems(r planner.Summary) (items []Item) {
	for _, ring := range r.Rings {
		if !ring.IsStalled {
			continue
		}
		it := newItem("release_behind", "no machine has an order for "+r.Name+"="+ring.Version)
		if submitter, id, hasBatch := strings.Cut(ring.Batch, ":"); hasBatch {
			it.Steps = append(it.Steps, remedy.Fix("to try it on these machines", "order", "retry", batchArg(submitter, id), "--new").
				PerformedBy(f.Caller.fullMemberToAsk()))
		}
		it.Steps = append(it.Steps, remedy.Fix("to prove "+r.Name+"="+ring.Version+", publish it again with the same fleet run").
			PerformedBy(f.Caller.fullMemberToAsk()))
		items = append(items, it)
	}

	return items
}

// staleEachFileItems returns the items for machines that still have the per-machine file for a name or label that they no
// longer have.
func (f *Facts) staleEachFileItems(r planner.Summary) (items []Item) {
	var withEntry, without []string
	for _, m := range r.Machines {
		switch {
		case m.ForeignEntryName == "":
		case m.RemedyKind == planner.RemedySync && m.SyncObstacle == nil:
			withEntry = append(withEntry, m.Name)
		default:
			without = append(without, m.Name)
		}
	}

	what := "with a former name's or label's entry of " + r.Name
	show := remedy.Inspect("", "release", "ls", r.Name)
	if without != nil {
		items = append(items, machinesItem("release_foreign_entry", what, without, show,
			remedy.Fix("they need files for their current names or labels; run fleet release sync "+
				r.Name+" with --each and the directory that contains them").PerformedBy(f.Caller.fullMemberToAsk())))
	}

	if withEntry != nil {
		items = append(items, machinesItem("release_foreign_entry", what, withEntry, show,
			remedy.Fix("to replace it", "release", "sync", r.Name).PerformedBy(f.Caller.fullMemberToAsk())))
	}

	return items
}

// unfinishedSyncItems returns the items for orders that no longer match the release. Either a sync must cancel an order or
// remove the release from a machine (Summary.MachinesToCancelOrRemove), for example after fleet label --no-releases. Or a command
// stored a version, but was interrupted before it submitted the orders (Summary.UnsentRevisions).
func (f *Facts) unfinishedSyncItems(r planner.Summary) (items []Item) {
	who := f.Caller.fullMemberToAsk()
	if r.MachinesToCancelOrRemove != nil {
		items = append(items, machinesItem("release_outdated", "with an order or a version of "+r.Name+" that no longer applies", r.MachinesToCancelOrRemove,
			remedy.Fix("", "release", "sync", r.Name).PerformedBy(who)))
	}

	for _, v := range r.UnsentRevisions {
		mark := r.Name + "=" + v.Version
		step := remedy.Fix("to prove " + mark + ", publish it again with the same fleet run")
		if v.RepeatArgs != nil {
			step = remedy.Fix("to repeat the command", v.RepeatArgs...)
		}
		items = append(items, newItem("release_behind", "no machine has an order for "+mark, step.PerformedBy(who)))
	}

	return items
}

// haltedVersionItems returns an item for each version whose orders the plane is holding, because its health check fails on every
// machine that has it.
func (f *Facts) haltedVersionItems(r planner.Summary) (items []Item) {
	who := f.Caller.fullMemberToAsk()
	for _, halt := range r.HaltedVersions {
		it := machinesItem("release_unhealthy", "held back from "+r.Name+"="+halt.Version, halt.WaitingMachines,
			remedy.Inspect("it failed its health check; the orders start once a machine passes it", "release", "ls", r.Name))
		if halt.RollbackHint != nil {
			it.Steps = append(it.Steps, halt.RollbackHint.Step("if the version is the cause,").PerformedBy(who))
		}

		again := []string{"release", "sync", r.Name}
		for _, names := range nameset.FoldIntoRanges(halt.WaitingMachines) {
			again = append(again, "--again", names)
		}

		onward := remedy.Fix("to install it anyway", again...)
		if !halt.CanForceWithAgain {
			onward = remedy.Fix("to continue, get the health check to pass on one machine")
		}

		it.Steps = append(it.Steps, onward.PerformedBy(who), remedy.Fix("or publish a new version of "+r.Name).PerformedBy(who))
		items = append(items, it)
	}

	return items
}

// depotErrorItem returns the item for an error from the depot, including its cause. "again" holds the arguments of a command
// that tries again.
func (f *Facts) depotErrorItem(kind, what string, err error, again ...string) Item {
	cause := fault.Of(err)
	it := newItem(kind, what+": "+cause.Msg)
	if cause.ExitStatus == fault.Unreachable || cause.Hint == "" {
		it.Steps = append(it.Steps, remedy.Step{Effect: remedy.Fixes, Text: "if a built-in depot is down",
			Command: "systemctl restart depotd", WhoToAsk: whoAtDepot})
	}
	it.Steps = append(it.Steps, f.Caller.assignPerformers(cause.Steps(), "")...)
	it.Steps = append(it.Steps, remedy.Inspect("to try again", again...))
	return it
}

func (f *Facts) blockedReleaseItem(r planner.Summary) Item {
	it := newItem("release_stopped", "no machine catches up with "+r.Name,
		remedy.Inspect("", "release", "ls", r.Name), remedy.Inspect(r.BlockingProblem.Message))
	who := f.Caller.fullMemberToAsk()
	if r.BlockingProblem.Code == history.CodeHeld {
		it.Steps = append(it.Steps, remedy.Fix("if you trust that version", "release", "keep", r.Name).PerformedBy(f.Caller.adminToAsk()))
		if r.RollBackTo != "" {
			it.Steps = append(it.Steps, remedy.Fix("or roll its machines back to "+r.RollBackTo, "release", "back", r.Name).PerformedBy(who))
		}
		it.Steps = append(it.Steps, remedy.Fix("if the key was stolen, publish a new version of "+r.Name+" with new secrets instead").PerformedBy(who))
		return it
	}

	if r.HeldReason != "" {
		it.Steps = append(it.Steps, remedy.Inspect(r.HeldReason))
	}

	it.Steps = append(it.Steps, f.Caller.assignPerformers(r.ProblemSteps, who)...)
	if len(r.ProblemSteps) == 0 {
		it.Steps = append(it.Steps, remedy.Fix("publish a new version of "+r.Name).PerformedBy(who))
	}

	return it
}

// wrongVersionItems returns the items for machines that are not at their good version, and have no pending order. Unlike
// failed orders, these cannot be dismissed.
func (f *Facts) wrongVersionItems(r planner.Summary) (items []Item) {
	byRemedy := map[string][]string{}
	var hindered []planner.MachineSummary
	for _, m := range r.Machines {
		switch {
		case m.State == releasestate.Unhealthy && m.RemedyKind != planner.RemedyEach: // the plane reports a failing check
		case m.ForeignEntryName != "" && m.RemedyKind == planner.RemedySync && m.SyncObstacle == nil: // staleEachFileItems has the same step
		case m.SyncObstacle == nil:
			byRemedy[m.RemedyKind] = append(byRemedy[m.RemedyKind], m.Name)
		case m.SyncObstacle.Code != planner.CodeUnjoined: // the plane reports a machine that has never checked in
			hindered = append(hindered, m)
		}
	}

	who := f.Caller.fullMemberToAsk()
	show := remedy.Inspect("", "release", "ls", r.Name)
	publish := remedy.Fix("or publish a new version of " + r.Name).PerformedBy(who)

	// List these problems first, because they block the plain sync below: --each alone does not replace a lost file,
	// and any sync fails while a machine has an obstacle.
	if names := byRemedy[planner.RemedyEach]; names != nil {
		again := "fleet release sync " + r.Name + " --again " + strings.Join(names, " --again ")
		items = append(items, machinesItem("release_each_lost", "cannot get the next version of "+r.Name, names,
			remedy.Fix("the depot may have lost their per-machine files; run "+again+" with --each and the directory that contains them").PerformedBy(who)))
	}

	if r.MachinesWithLostEntry != nil {
		items = append(items, machinesItem("release_each_lost", "cannot get the next version of "+r.Name, r.MachinesWithLostEntry,
			remedy.Fix("the depot has lost all per-machine files; publish a version of "+r.Name+" with --each and the directory that contains them").PerformedBy(who)))
	}
	if len(hindered) > 0 {
		items = append(items, f.cannotSyncItem(r.Name, hindered))
	}
	if names := byRemedy[planner.RemedySync]; names != nil {
		items = append(items, machinesItem("release_behind", "behind, with no order", names, remedy.Fix("", "release", "sync", r.Name).PerformedBy(who)))
	}

	if names := byRemedy[planner.RemedyFailed]; names != nil {
		items = append(items, machinesItem("release_failed", "failed to install "+r.Name, names, show,
			remedy.Fix("to try again", "release", "sync", r.Name, "--failed").PerformedBy(who), publish))
	}

	if lost := r.LostRollback; lost != nil {
		steps := []remedy.Step{show, remedy.Inspect("the depot has lost the rollback, so other and new machines still get " + lost.FromVersion)}
		for _, back := range lost.RepeatHints {
			steps = append(steps, back.Step("to").PerformedBy(who))
		}
		steps = append(steps, remedy.Fix("a new version of "+r.Name+" also clears this warning").PerformedBy(who))
		items = append(items, machinesItem("release_back_lost", "taken back from "+r.Name+"="+lost.FromVersion, lost.Machines, steps...))
	}

	if names := byRemedy[planner.RemedyBack]; names != nil {
		back := remedy.Fix("to return to the good version", slices.Concat([]string{"release", "back"}, r.RollbackArgs)...)
		if r.RollbackArgs == nil {
			back = remedy.Fix("publish a new version of " + r.Name + ", because no earlier version can be restored")
		}
		steps := []remedy.Step{show}
		if i := slices.IndexFunc(r.Machines, func(m planner.MachineSummary) bool { return m.PromotionMayBeLost }); i >= 0 {
			steps = append(steps, remedy.Fix("if the depot has lost the promotion",
				"release", "promote", r.Name+"="+r.Machines[i].InstalledVersion).PerformedBy(who))
		}
		items = append(items, machinesItem("release_ahead", "not at the good version of "+r.Name, names, append(steps, back.PerformedBy(who))...))
	}

	return items
}

// cannotSyncItem returns the item for machines that a sync cannot help (see planner.MachineSummary.SyncObstacle), with the steps
// for the first one.
func (f *Facts) cannotSyncItem(name string, machines []planner.MachineSummary) Item {
	var names []string
	for _, m := range machines {
		names = append(names, m.Name)
	}

	it := machinesItem("release_behind", "cannot get "+name, names)
	m, who := machines[0], f.Caller.fullMemberToAsk()
	switch m.SyncObstacle.Code {
	case orderspec.CodeWithheld:
		it.Steps = []remedy.Step{remedy.Fix("if "+m.Name+" is yours and may receive its secrets",
			"label", argOrMalformed(m.Name), naming.UnconfirmedLabel+"-").PerformedBy(who),
			remedy.Remove("if it is not yours", "delete", argOrMalformed(m.ID)).PerformedBy(who).Destroying("its labels and its access")}
	case orderspec.CodeNoEntry:
		it.Steps = []remedy.Step{remedy.Fix(m.SyncObstacle.Msg + "; run fleet release sync " + name +
			" with --each and the directory that contains them").PerformedBy(who)}
	default:
		steps := m.SyncObstacle.Steps()
		if len(steps) == 0 {
			steps = append(steps, remedy.Fix("publish a new version of "+name))
		}
		it.Steps = append([]remedy.Step{remedy.Inspect(m.SyncObstacle.Msg)}, f.Caller.assignPerformers(steps, who)...)
	}

	return it
}

// awaitingWindowItems returns an item for the machines that have no version until a window opens, such as a disk that was
// flashed in the morning.
func (f *Facts) awaitingWindowItems(r planner.Summary) []Item {
	var empty []planner.MachineSummary
	var names []string
	for _, m := range r.Machines {
		awaitsFirstVersion := m.InstalledVersion == "" && m.TargetVersion != ""
		if m.OrderAwaitingWindow != nil && awaitsFirstVersion && m.Presence == wire.Present {
			empty = append(empty, m)
			names = append(names, m.Name)
		}
	}

	if empty == nil {
		return nil
	}

	return []Item{machinesItem("release_waits", "without "+r.Name+" until its window opens", names,
		remedy.Accept("if the window opens soon enough, do nothing"), f.installNowStep(r.Name, empty...))}
}

// installNowStep returns the step that installs a release on these machines now, instead of in their window. Its text
// describes the first machine.
func (f *Facts) installNowStep(name string, machines ...planner.MachineSummary) remedy.Step {
	first := machines[0]
	text := fmt.Sprintf("to install %s now, outside its window %s", first.OrderAwaitingWindow.Release.Version, first.OrderAwaitingWindow.Window)
	if first.InstalledVersion == first.TargetVersion {
		text = "to install " + first.InstalledVersion + " once more, immediately"
	}
	args := []string{"release", "sync", name, "--window", "any"}
	for _, m := range machines {
		args = append(args, "--again", argOrMalformed(m.Name))
	}
	return remedy.Fix(text, args...).PerformedBy(f.Caller.fullMemberToAsk())
}
