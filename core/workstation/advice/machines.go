package advice

import (
	"cmp"
	"fmt"
	"slices"

	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/alertkind"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/release/planner"
	"fleet.example/fleet/core/workstation/team"
)

// Concerns returns the machines that need attention. For an older plane, it derives them from the counts.
func Concerns(doc wire.Overview) []wire.Concern {
	if doc.Concerns != nil {
		return doc.Concerns
	}
	return slices.DeleteFunc([]wire.Concern{
		{Kind: wire.ConcernSilent, Count: doc.Machines.Silent, FirstMachines: doc.Silent},
		{Kind: wire.ConcernBlocked, Count: doc.Machines.Blocked, FirstMachines: doc.Blocked},
		{Kind: wire.ConcernClone, Count: doc.Machines.SuspectedClones, FirstMachines: doc.SuspectedClones},
		{Kind: wire.ConcernNever, Count: doc.Machines.NeverCheckedIn, FirstMachines: doc.NeverCheckedIn},
		{Kind: wire.ConcernStuck, Count: doc.StuckOrderMachines, FirstMachines: doc.Stuck},
	}, func(c wire.Concern) bool { return c.Count == 0 })
}

// subjectMachine is the one machine that a problem's steps are written for. Once it is fixed, the next overview picks another.
type subjectMachine struct {
	wire.Machine
	commandArg   string // its name, or its ID if the name is not unique
	id           string // its ID, for destructive commands
	whoMayChange string // the Step.WhoToAsk for changing it
	sshHost      string // its SSH destination, or ""
}

func (f *Facts) subjectFor(machine wire.MachineSortKey) subjectMachine {
	m := subjectMachine{Machine: f.Machines[machine.ID], commandArg: safeArg(machine.ID), id: safeArg(machine.ID), sshHost: f.SSHHostByID[machine.ID]}
	if f.Machines[machine.Name].ID == machine.ID {
		m.commandArg = safeArg(machine.Name)
	}
	m.whoMayChange = f.Caller.whoForMachine(m.Owner)
	return m
}

// concernSteps maps each kind of problem to the function that returns the steps for one machine. Other kinds get only
// the command that lists their machines.
var concernSteps = map[string]func(*Facts, subjectMachine) []remedy.Step{
	wire.ConcernBehind:  (*Facts).behindSteps,
	wire.ConcernMTLS:    (*Facts).mtlsUnreachableSteps,
	wire.ConcernRevived: (*Facts).revivedCredentialSteps,
	wire.ConcernSilent:  (*Facts).absentSteps,
	wire.ConcernDown:    (*Facts).absentSteps,
	wire.ConcernNever:   (*Facts).neverCheckedInSteps,
	wire.ConcernBlocked: (*Facts).blockedSteps,
	wire.ConcernClone:   (*Facts).clonedSteps,
	wire.ConcernVersion: (*Facts).failedUpdateSteps,
	wire.ConcernHealth:  (*Facts).unhealthySteps,
	wire.ConcernDepot:   (*Facts).depotUnreachableSteps,
	wire.ConcernStuck:   (*Facts).stuckOrderSteps,
}

func (f *Facts) machineItems() (items []Item) {
	for _, c := range Concerns(f.Overview) {
		kind := cmp.Or(alertkind.ByName(c.Kind).MachineConcern, &alertkind.MachineConcern{PhraseAfterCount: c.Kind}) // a newer plane can know more kinds
		state := kind.PhraseAfterCount
		if c.Kind == wire.ConcernHealth {
			state = cmp.Or(f.describeStoppedChecks(c), state)
		}

		names := namesOf(c.FirstMachines)
		it := Item{Kind: c.Kind, Machines: names, Problem: fmt.Sprintf("%d %s: %s", c.Count, state, summarizeNames(names, c.Count))}
		hasSteps := concernSteps[c.Kind] != nil && len(names) > 0
		if flags := kind.LsFilterFlags(); flags != nil || !hasSteps {
			it.Steps = []remedy.Step{remedy.Inspect("", append([]string{"ls"}, flags...)...)}
		}
		if hasSteps {
			it.Steps = append(it.Steps, f.stepsFor(c)...)
		}

		items = append(items, it)
	}

	return items
}

// describeStoppedChecks returns a description for the unhealthy machines if a health check has stopped on one of them, as
// opposed to failing. Otherwise it returns "".
func (f *Facts) describeStoppedChecks(c wire.Concern) string {
	var warnings, stopped int
	for _, machine := range c.FirstMachines {
		for _, b := range f.Machines[machine.ID].Readiness.Blockers {
			if b.Code == wire.CodeHealthFailing {
				warnings++
			}
		}
		for _, r := range f.Machines[machine.ID].Releases {
			if r.HealthCheckStopped {
				stopped++
			}
		}
	}

	switch {
	case stopped == 0:
		return ""
	case stopped < warnings, len(c.FirstMachines) < c.Count:
		return "with a stopped or failing health check"
	}

	return "with a stopped health check"
}

// stepsFor returns the steps for one of the machines with a problem. It prefers one that is online, because no command
// can reach the others.
func (f *Facts) stepsFor(c wire.Concern) []remedy.Step {
	i := slices.IndexFunc(c.FirstMachines, func(p wire.MachineSortKey) bool { return f.Machines[p.ID].Presence == wire.Present })
	m := f.subjectFor(c.FirstMachines[max(i, 0)])
	if reason := m.Lifecycle.Reason; reason != nil && *reason == wire.ReasonUninstall { // an older plane keeps its last blockers
		remove := deleteStep(m.commandArg, m.id, m.whoMayChange)
		remove.Text = "the agent of " + m.commandArg + " is uninstalled"
		return []remedy.Step{remove}
	}

	if f.Team != nil && slices.Contains(f.Team.Readmittable, m.ID) { // the plane has only its admission
		return []remedy.Step{team.ReadmitStep(m.id).PerformedBy(f.Caller.whoForMachine(""))}
	}

	explainsAbsence := slices.Contains([]string{wire.ConcernSilent, wire.ConcernDown, wire.ConcernBehind, wire.ConcernMTLS, wire.ConcernRevived}, c.Kind)
	if m.Presence == wire.Absent && !explainsAbsence {
		return []remedy.Step{
			remedy.Fix(m.commandArg + " is absent, so this is its last known state; bring it back online first").PerformedBy(whoAtMachine),
			deleteStep(m.commandArg, m.id, m.whoMayChange),
		}
	}

	return concernSteps[c.Kind](f, m)
}

// deleteStep returns the step that deletes a machine. The command uses the ID, because by the time it runs, another
// machine may have the name.
func deleteStep(name, id, who string) remedy.Step {
	return remedy.Remove("if "+name+" is gone for good", "delete", id).PerformedBy(who).
		Destroying("its labels, events, waiting orders and access; it would have to join again")
}

// extraSilenceDays is how many more days of absence the suggested label allows, before fleet reports the machine again.
const extraSilenceDays = 30

func (f *Facts) absentSteps(m subjectMachine) (steps []remedy.Step) {
	if _, replaced := m.Labels[naming.ReplacedByLabel]; replaced {
		remove := deleteStep(m.commandArg, m.id, m.whoMayChange)
		remove.Text = "another machine has replaced it"
		return []remedy.Step{remove}
	}

	changes := func(o wire.OrderRecord) bool { return o.State == wire.OrderRunning && !o.IsRelay }
	if i := slices.IndexFunc(f.OpenOrders[m.ID], changes); i >= 0 {
		order := m.commandArg + "/" + safeArg(f.OpenOrders[m.ID][i].ID)
		steps = append(steps, remedy.Inspect("it went offline during an order; the order's --undo, if any, may bring it back", "order", "show", order))
	}

	if m.sshHost != "" {
		steps = append(steps, remedy.Fix("if it is reachable over SSH", "start", m.commandArg).PerformedBy(m.whoMayChange))
	}

	if phrase.UsedOutdatedCredential(m.Machine) { // a spent admission contains the first generation
		steps = append(steps, readmitStep(m))
	}

	days := extraSilenceDays
	if age := m.LastCheckAgeS; age != nil {
		days += int(*age / (24 * 60 * 60))
	}

	away := fmt.Sprintf("if %s is expected to be off (last check-in %s ago)", m.commandArg, phrase.AgeFromSeconds(m.LastCheckAgeS))
	return append(steps,
		remedy.Fix("if it should be on, check its power and network connection").PerformedBy(whoAtMachine),
		remedy.Accept(away, "label", m.commandArg, fmt.Sprintf("%s=%dd", naming.SilenceLabel, days)).PerformedBy(m.whoMayChange).
			Destroying(fmt.Sprintf("fleet will report %s only after %d days offline", m.commandArg, days)),
		deleteStep(m.commandArg, m.id, m.whoMayChange))
}

func readmitStep(m subjectMachine) remedy.Step {
	return remedy.Remove("if you rebuilt this host", "admit", safeArg(cmp.Or(m.Name, "NAME")), "--replace").PerformedBy(m.whoMayChange).
		Destroying("the old machine's name and labels, which pass to the new admission")
}

func (f *Facts) behindSteps(m subjectMachine) []remedy.Step {
	remove := deleteStep(m.commandArg, m.id, m.whoMayChange)
	remove.Text = "otherwise, delete it before you reinstall it"
	return []remedy.Step{
		remedy.Fix("if the rejected host is a copy, shut it down and start the original").PerformedBy(whoAtMachine),
		remedy.Fix("if " + m.commandArg + "'s disk was rolled back, restore the newest copy of the agent's data directory").PerformedBy(whoAtMachine),
		readmitStep(m),
		remove}
}

func (f *Facts) mtlsUnreachableSteps(m subjectMachine) []remedy.Step {
	return []remedy.Step{
		remedy.Fix("it reached the plane's main port, so allow the port of planed serve --mtls-listen in its firewall or proxy").PerformedBy(whoAtMachine),
		remedy.Fix("or switch it to a bearer token", "rotate", m.commandArg, "--kind", wire.KindBearer).PerformedBy(m.whoMayChange),
		deleteStep(m.commandArg, m.id, m.whoMayChange)}
}

func (f *Facts) revivedCredentialSteps(m subjectMachine) []remedy.Step {
	remove := deleteStep(m.commandArg, m.id, m.whoMayChange)
	remove.Text = "if it is on but remains absent, the backup contains none of its credentials; delete it before you reinstall it"
	switch isPresent := m.Presence == wire.Present; {
	case m.CloneSuspected && isPresent:
		return f.clonedSteps(m)
	case m.CloneSuspected:
		return append(f.clonedSteps(m), remove)
	case isPresent:
		return []remedy.Step{remedy.Fix("this takes a day if the backup is several rotations old", "rotate", m.commandArg, "--wait").PerformedBy(m.whoMayChange)}
	}
	return []remedy.Step{remedy.Fix("start " + m.commandArg + "; its credential is rotated when it checks in").PerformedBy(whoAtMachine), remove}
}

func (f *Facts) neverCheckedInSteps(m subjectMachine) []remedy.Step {
	remove := remedy.Remove("if "+m.commandArg+" will not join", "delete", m.id).PerformedBy(m.whoMayChange).Destroying("its labels, waiting orders and permission to join")
	_, isReplaced := m.Labels[naming.ReplacedByLabel]
	switch {
	case isReplaced:
		remove.Text = "another machine has replaced it"
		return []remedy.Step{remove}
	case m.Admission != nil && m.Admission.Expired:
		return []remedy.Step{
			remedy.Fix("its admission has expired; to keep its labels, discard the old file and run", "admit", safeArg(m.Name), "--replace").PerformedBy(m.whoMayChange),
			remove,
		}
	case m.Admission != nil:
		return []remedy.Step{remedy.Fix("use its admission file to join it before " + printable.LocalTime(m.Admission.ExpiresAt.Time)).PerformedBy(whoAtMachine), remove}
	case m.sshHost != "":
		return []remedy.Step{remedy.Fix("to finish the installation", "install", m.sshHost).PerformedBy(m.whoMayChange), remove}
	}

	return []remedy.Step{remedy.Fix("unless it has only just joined, check its power and network connection").PerformedBy(whoAtMachine), remove}
}

// canConnect reports whether a command gets to the machine's agent, over SSH or through the built-in depot.
func (f *Facts) canConnect(m subjectMachine) bool { return m.sshHost != "" || f.CanRelay }

// connectArgs returns the arguments for a command that connects to the machine. Without a link, it adds --via-depot,
// because fleet relays automatically only in a terminal.
func (m subjectMachine) connectArgs(verb string) []string {
	if m.sshHost == "" {
		return []string{verb, m.commandArg, "--via-depot"}
	}
	return []string{verb, m.commandArg}
}

func (f *Facts) blockedSteps(m subjectMachine) (steps []remedy.Step) {
	blockers := slices.DeleteFunc(slices.Clone(m.Readiness.Blockers), func(b wire.Blocker) bool { return !b.Blocks() })
	for _, b := range firstFew(blockers) {
		switch {
		case b.Code != wire.CodeDraining:
			steps = append(steps, remedy.Inspect(fmt.Sprintf("%s is blocked by %s: %s", m.commandArg, b.Code, b.Detail)))
			text := phrase.BlockerRemedyWithHost(b, m.commandArg, m.sshHost)
			steps = append(steps, remedy.Fix(cmp.Or(text, "fix the cause")).PerformedBy(m.whoMayChange))
		case f.canConnect(m):
			return []remedy.Step{remedy.Fix("a user drained it; to undrain it", m.connectArgs("undrain")...).PerformedBy(m.whoMayChange)}
		default:
			return []remedy.Step{remedy.Fix("a user drained it; to undrain it", "undrain", m.commandArg).PerformedBy("someone with SSH access to it")}
		}
	}

	if len(steps) == 0 {
		steps = append(steps, remedy.Inspect("to see the cause and how to fix it", "show", m.commandArg))
	}

	return append(steps, remedy.Fix("after that", "probe", m.commandArg).PerformedBy(m.whoMayChange))
}

func (f *Facts) clonedSteps(m subjectMachine) []remedy.Step {
	return []remedy.Step{remedy.Inspect("", "show", m.commandArg),
		remedy.Fix("shut down the host with the copy of " + m.commandArg + "'s disk").PerformedBy(whoAtMachine),
		remedy.Remove("after that", "rotate", m.id).PerformedBy(m.whoMayChange).Destroying("the access of whichever host checks in second; that host must join again")}
}

func (f *Facts) failedUpdateSteps(m subjectMachine) []remedy.Step {
	return []remedy.Step{remedy.Inspect("to see why", "logs", m.commandArg, "--request", "--wait").PerformedBy(m.whoMayChange),
		remedy.Fix("after fixing the cause, or with a newer fleet", "update", m.commandArg, "--or-order").PerformedBy(m.whoMayChange)}
}

func (f *Facts) unhealthySteps(m subjectMachine) (steps []remedy.Step) {
	if f.canConnect(m) {
		steps = append(steps, remedy.Inspect("to see why", m.connectArgs("checks")...).PerformedBy(m.whoMayChange),
			remedy.Inspect("to work on it", "shell", m.commandArg).PerformedBy(m.whoMayChange))
	} else {
		steps = append(steps, remedy.Inspect("to see which health check", "show", m.commandArg))
	}

	for _, r := range f.Releases {
		i := slices.IndexFunc(r.Machines, func(in planner.MachineSummary) bool { return in.ID == m.ID && isUnhealthy(in) })
		if i < 0 {
			continue
		}

		more, complete := f.unhealthyReleaseSteps(r, r.Machines[i], m)
		if complete && r.Machines[i].CheckStopped { // a stopped check has no output to look at
			return more
		}

		steps = append(steps, more...)
		if complete {
			return steps
		}
	}

	return append(steps, remedy.Fix("fix the problem that the health check reports; the warning clears when the check passes").PerformedBy(m.whoMayChange))
}

func isUnhealthy(m planner.MachineSummary) bool {
	return m.State == releasestate.Unhealthy || m.FailsCheck
}

// unhealthyReleaseSteps returns the steps for a machine that fails the check of one release. "complete" means that no other step
// helps until these steps are done.
func (f *Facts) unhealthyReleaseSteps(r planner.Summary, in planner.MachineSummary, m subjectMachine) (steps []remedy.Step, complete bool) {
	member := f.Caller.whoForMember()
	lost := "the depot has lost this machine's version of " + r.Name
	switch {
	case r.Problem != nil, in.Lost && slices.ContainsFunc(r.Machines, lacksEntry):
		return append(steps, remedy.Fix("first follow the steps for the release "+r.Name).PerformedBy(member)), true
	case in.OrderAwaitingWindow != nil && in.Target != "" && !in.Lost:
		steps = append(steps, f.installNowStep(r.Name, in))
	case in.OnItsWay && in.State != releasestate.Unhealthy:
		steps = append(steps, remedy.Inspect("an order for "+r.Name+" is pending", "order", "ls", "--machine", m.commandArg))
	case in.OnItsWay:
		return append(steps, remedy.Fix("wait for the pending order for "+r.Name+" to finish"),
			remedy.Inspect("to see what it is waiting for", "order", "ls", "--machine", m.commandArg)), true
	case in.Lost && in.Target == "":
		return append(steps, remedy.Fix(lost+"; publish a version that selects the machine").PerformedBy(member),
			remedy.Remove("if it should leave "+r.Name+", publish a version with --only for all machines that should stay").PerformedBy(member).
				Destroying("all earlier versions and pilots of "+r.Name)), true
	case in.Lost:
		steps = append(steps, remedy.Fix(lost+"; publish it again, or a new version").PerformedBy(member))
	case in.CheckStopped:
		return append(steps, remedy.Fix("the health check for "+r.Name+" has stopped; to start it", "release", "sync", r.Name).PerformedBy(m.whoMayChange)), true
	case in.Remedy == planner.RemedyAgain:
		steps = append(steps, remedy.Fix("to install "+r.Name+" once more", "release", "sync", r.Name, "--again", safeArg(in.Name)).PerformedBy(m.whoMayChange))
	}

	if in.Rollback != nil {
		steps = append(steps, in.Rollback.Step("if the version is the cause,").PerformedBy(member))
	}

	return steps, false
}

// lacksEntry reports whether a machine cannot get a new version until a member sends its per-machine file again.
func lacksEntry(m planner.MachineSummary) bool { return m.Remedy == planner.RemedyEach }

func (f *Facts) depotUnreachableSteps(m subjectMachine) []remedy.Step {
	return []remedy.Step{remedy.Inspect("for the cause, such as a rejected proxy password", "show", m.commandArg),
		remedy.Fix("if a firewall or proxy blocks the depot, allow its host and port").PerformedBy("the administrator of " + m.commandArg + "'s network"),
		remedy.Fix("after that, to clear the warning immediately", "run", m.commandArg, "--", "echo", "ok").PerformedBy(m.whoMayChange)}
}

func (f *Facts) stuckOrderSteps(m subjectMachine) []remedy.Step {
	steps := []remedy.Step{remedy.Inspect("", "order", "ls", "--machine", m.commandArg)}
	var oldest, missed *wire.OrderRecord
	for _, o := range slices.Backward(f.OpenOrders[m.ID]) {
		switch {
		case o.IsRelay:
		case o.Code == wire.OrderSurvivors:
			return append(steps, remedy.Remove("the agent cannot kill the processes of "+o.ID+"; to reboot",
				"run", m.id, "--repair", "--", "sh", "-c", "reboot || sudo -n reboot").
				PerformedBy(m.whoMayChange).Destroying("any unfinished work running on "+m.commandArg))
		case o.State != wire.OrderWaiting:
			return append(steps, remedy.Fix("wait for "+o.ID+", which is still running"),
				remedy.Remove("if it hangs", "order", "cancel", m.commandArg+"/"+safeArg(o.ID), "--running").PerformedBy(m.whoMayChange).Destroying("that order's unfinished work"))
		case slices.Contains(o.WaitsFor, wire.OrderWindowMissed):
			missed = cmp.Or(missed, &o)
		case oldest == nil && !slices.Contains(o.WaitsFor, wire.OrderNotBefore):
			oldest = &o
		}
	}

	oldest = cmp.Or(missed, oldest) // an older order may just be waiting for its own window
	if oldest == nil {
		return append(steps, remedy.Fix("cancel the order that is blocking the others").PerformedBy(m.whoMayChange))
	}

	for _, reason := range firstFew(oldest.WaitsFor) {
		steps = append(steps, phrase.WaitReasonStep(*oldest, safeArg(reason), m.commandArg).PerformedBy(m.whoMayChange))
	}

	return append(steps, remedy.Remove("if it is no longer needed", "order", "cancel", m.commandArg+"/"+safeArg(oldest.ID)).PerformedBy(m.whoMayChange).Destroying("that order"))
}
