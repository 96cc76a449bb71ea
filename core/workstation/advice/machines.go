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

// exampleMachine is the one machine that a problem's steps are written for. Once it is fixed, the next overview picks another.
type exampleMachine struct {
	wire.Machine
	nameOrIDArg  string // its name, or its ID if the name is not unique
	idArg        string // its ID, for destructive commands
	managerToAsk string // the Step.WhoToAsk for changing it
	sshHost      string // its SSH destination, or ""
}

func (f *Facts) exampleMachineFor(machine wire.MachineSortKey) exampleMachine {
	m := exampleMachine{Machine: f.ProblemMachines[machine.ID], nameOrIDArg: argOrMalformed(machine.ID),
		idArg: argOrMalformed(machine.ID), sshHost: f.SSHHostByID[machine.ID]}
	if f.ProblemMachines[machine.Name].ID == machine.ID {
		m.nameOrIDArg = argOrMalformed(machine.Name)
	}
	m.managerToAsk = f.Caller.machineManagerToAsk(m.Owner)
	return m
}

// stepsByConcernKind maps each kind of problem to the function that returns the steps for one machine. Other kinds get only
// the command that lists their machines.
var stepsByConcernKind = map[string]func(*Facts, exampleMachine) []remedy.Step{
	wire.ConcernBehind:    (*Facts).outdatedCredentialSteps,
	wire.ConcernMTLS:      (*Facts).mtlsUnreachableSteps,
	wire.ConcernRevived:   (*Facts).revivedCredentialSteps,
	wire.ConcernSilent:    (*Facts).absentSteps,
	wire.ConcernDown:      (*Facts).absentSteps,
	wire.ConcernNever:     (*Facts).neverCheckedInSteps,
	wire.ConcernBlocked:   (*Facts).blockedSteps,
	wire.ConcernClone:     (*Facts).clonedSteps,
	wire.ConcernVersion:   (*Facts).failedUpdateSteps,
	wire.ConcernHealth:    (*Facts).unhealthySteps,
	wire.ConcernDepot:     (*Facts).depotUnreachableSteps,
	wire.ConcernOldAgent:  (*Facts).oldAgentSteps,
	wire.ConcernClock:     (*Facts).wrongClockSteps,
	wire.ConcernNameTaken: (*Facts).unnamedSteps,
	wire.ConcernStuck:     (*Facts).stuckOrderSteps,
}

// concernsWithStepsWhileAbsent lists the problems that explain an absence, or that can be fixed without the machine.
var concernsWithStepsWhileAbsent = []string{
	wire.ConcernSilent, wire.ConcernDown, wire.ConcernBehind, wire.ConcernMTLS, wire.ConcernRevived, wire.ConcernNameTaken,
}

func (f *Facts) machineItems() (items []Item) {
	for _, c := range f.Overview.Concerns {
		kind := cmp.Or(alertkind.ByName(c.Kind).MachineConcern, &alertkind.MachineConcern{PhraseAfterCount: c.Kind}) // a newer plane can know more kinds
		state := kind.PhraseAfterCount
		if c.Kind == wire.ConcernHealth {
			state = cmp.Or(f.describeStoppedHealthChecks(c), state)
		}

		names := firstFewNames(c.FirstMachines)
		it := Item{Kind: c.Kind, Machines: names, Problem: fmt.Sprintf("%d %s: %s", c.Count, state, summarizeNames(names, c.Count))}
		hasSteps := stepsByConcernKind[c.Kind] != nil && len(names) > 0
		if flags := kind.LsFilterFlags(); flags != nil || !hasSteps {
			it.Steps = []remedy.Step{remedy.Inspect("", append([]string{"ls"}, flags...)...)}
		}
		if hasSteps {
			it.Steps = append(it.Steps, f.stepsForOneMachine(c)...)
		}

		items = append(items, it)
	}

	return items
}

// describeStoppedHealthChecks returns a description for the unhealthy machines if a health check has stopped on one of them, as
// opposed to failing. Otherwise it returns "".
func (f *Facts) describeStoppedHealthChecks(c wire.Concern) string {
	var warnings, stopped int
	for _, machine := range c.FirstMachines {
		for _, b := range f.ProblemMachines[machine.ID].Readiness.Blockers {
			if b.Code == wire.CodeHealthFailing {
				warnings++
			}
		}
		for _, r := range f.ProblemMachines[machine.ID].Releases {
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

// stepsForOneMachine returns the steps for one of the machines with a problem. It prefers one that is online, because no command
// can reach the others.
func (f *Facts) stepsForOneMachine(c wire.Concern) []remedy.Step {
	i := slices.IndexFunc(c.FirstMachines, func(p wire.MachineSortKey) bool { return f.ProblemMachines[p.ID].Presence == wire.Present })
	m := f.exampleMachineFor(c.FirstMachines[max(i, 0)])
	if reason := m.Lifecycle.Reason; reason != nil && *reason == wire.ReasonUninstall { // an older plane keeps its last blockers
		remove := deleteStep(m.nameOrIDArg, m.idArg, m.managerToAsk)
		remove.Text = "the agent of " + m.nameOrIDArg + " is uninstalled"
		return []remedy.Step{remove}
	}

	if f.Team != nil && slices.Contains(f.Team.ReadmittableIDs, m.ID) { // the plane has only its admission
		return []remedy.Step{team.ReadmitStep(m.idArg).PerformedBy(f.Caller.machineManagerToAsk(""))}
	}

	if m.Presence == wire.Absent && !slices.Contains(concernsWithStepsWhileAbsent, c.Kind) {
		return []remedy.Step{
			remedy.Fix(m.nameOrIDArg + " is absent, so this is its last known state; bring it back online first").PerformedBy(whoAtMachine),
			deleteStep(m.nameOrIDArg, m.idArg, m.managerToAsk),
		}
	}

	return stepsByConcernKind[c.Kind](f, m)
}

// deleteStep returns the step that deletes a machine. The command uses the ID, because by the time it runs, another
// machine may have the name.
func deleteStep(name, id, who string) remedy.Step {
	return remedy.Remove("if "+name+" is gone for good", "delete", id).PerformedBy(who).
		Destroying("its labels, waiting orders and access; it would have to join again")
}

// extraSilenceDays is how many more days of absence the suggested label allows, before fleet reports the machine again.
const extraSilenceDays = 30

func (f *Facts) absentSteps(m exampleMachine) (steps []remedy.Step) {
	if _, replaced := m.Labels[naming.ReplacedByLabel]; replaced {
		remove := deleteStep(m.nameOrIDArg, m.idArg, m.managerToAsk)
		remove.Text = "another machine has replaced it"
		return []remedy.Step{remove}
	}

	changes := func(o wire.OrderRecord) bool { return o.State == wire.OrderRunning && !o.IsRelay }
	if i := slices.IndexFunc(f.OpenOrdersByMachine[m.ID], changes); i >= 0 {
		order := m.nameOrIDArg + "/" + argOrMalformed(f.OpenOrdersByMachine[m.ID][i].ID)
		steps = append(steps, remedy.Inspect("it went offline during an order; the order's --undo, if any, may bring it back", "order", "show", order))
	}

	if m.sshHost != "" {
		steps = append(steps, remedy.Fix("if it is reachable over SSH", "start", m.nameOrIDArg).PerformedBy(m.managerToAsk))
	}

	if phrase.UsedOutdatedCredential(m.Machine) { // a spent admission contains the first generation
		steps = append(steps, admitReplacementStep(m))
	}

	days := extraSilenceDays
	if age := m.LastCheckAgeS; age != nil {
		days += int(*age / (24 * 60 * 60))
	}

	away := fmt.Sprintf("if %s is expected to be off (last check-in %s ago)", m.nameOrIDArg, phrase.AgeFromSeconds(m.LastCheckAgeS))
	return append(steps,
		remedy.Fix("if it should be on, check its power and network connection").PerformedBy(whoAtMachine),
		remedy.Accept(away, "label", m.nameOrIDArg, fmt.Sprintf("%s=%dd", naming.SilenceLabel, days)).PerformedBy(m.managerToAsk).
			Destroying(fmt.Sprintf("fleet will report %s only after %d days offline", m.nameOrIDArg, days)),
		deleteStep(m.nameOrIDArg, m.idArg, m.managerToAsk))
}

func admitReplacementStep(m exampleMachine) remedy.Step {
	return remedy.Remove("if you rebuilt this host", "admit", argOrMalformed(cmp.Or(m.Name, "NAME")), "--replace").PerformedBy(m.managerToAsk).
		Destroying("the old machine's name and labels, which pass to the new admission")
}

func (f *Facts) outdatedCredentialSteps(m exampleMachine) []remedy.Step {
	remove := deleteStep(m.nameOrIDArg, m.idArg, m.managerToAsk)
	remove.Text = "otherwise, delete it before you reinstall it"
	return []remedy.Step{
		remedy.Fix("if the rejected host is a copy, shut it down and start the original").PerformedBy(whoAtMachine),
		remedy.Fix("if " + m.nameOrIDArg + "'s disk was rolled back, restore the newest copy of the agent's data directory").PerformedBy(whoAtMachine),
		admitReplacementStep(m),
		remove}
}

func (f *Facts) mtlsUnreachableSteps(m exampleMachine) []remedy.Step {
	return []remedy.Step{
		remedy.Fix("it reached the plane's main port, so allow the port of planed serve --mtls-listen in its firewall or proxy").PerformedBy(whoAtMachine),
		remedy.Fix("or switch it to a bearer token", "rotate", m.nameOrIDArg, "--kind", wire.KindBearer).PerformedBy(m.managerToAsk),
		deleteStep(m.nameOrIDArg, m.idArg, m.managerToAsk)}
}

func (f *Facts) revivedCredentialSteps(m exampleMachine) []remedy.Step {
	remove := deleteStep(m.nameOrIDArg, m.idArg, m.managerToAsk)
	remove.Text = "if it is on but remains absent, the backup contains none of its credentials; delete it before you reinstall it"
	switch isPresent := m.Presence == wire.Present; {
	case m.CloneSuspected && isPresent:
		return f.clonedSteps(m)
	case m.CloneSuspected:
		return append(f.clonedSteps(m), remove)
	case isPresent:
		return []remedy.Step{remedy.Fix("this takes a day if the backup is several rotations old", "rotate", m.nameOrIDArg, "--wait").
			PerformedBy(m.managerToAsk)}
	}
	return []remedy.Step{remedy.Fix("start " + m.nameOrIDArg + "; its credential is rotated when it checks in").PerformedBy(whoAtMachine), remove}
}

func (f *Facts) neverCheckedInSteps(m exampleMachine) []remedy.Step {
	remove := remedy.Remove("if "+m.nameOrIDArg+" will not join", "delete", m.idArg).PerformedBy(m.managerToAsk).
		Destroying("its labels, waiting orders and permission to join")
	_, isReplaced := m.Labels[naming.ReplacedByLabel]
	switch {
	case isReplaced:
		remove.Text = "another machine has replaced it"
		return []remedy.Step{remove}
	case m.Admission != nil && m.Admission.Expired:
		return []remedy.Step{
			remedy.Fix("its admission has expired; to keep its labels, discard the old file and run", "admit", argOrMalformed(m.Name), "--replace").PerformedBy(m.managerToAsk),
			remove,
		}
	case m.Admission != nil:
		return []remedy.Step{remedy.Fix("use its admission file to join it before " + printable.LocalTime(m.Admission.ExpiresAt.Time)).
			PerformedBy(whoAtMachine), remove}
	case m.sshHost != "":
		return []remedy.Step{remedy.Fix("to finish the installation", "install", m.sshHost).PerformedBy(m.managerToAsk), remove}
	}

	return []remedy.Step{remedy.Fix("unless it has only just joined, check its power and network connection").PerformedBy(whoAtMachine), remove}
}

// canConnect reports whether a command gets to the machine's agent, over SSH or through the built-in depot.
func (f *Facts) canConnect(m exampleMachine) bool { return m.sshHost != "" || f.CanRelay }

// connectArgs returns the arguments for a command that connects to the machine. Without a link, it adds --via-depot,
// which works even if the user has turned automatic relays off.
func (m exampleMachine) connectArgs(verb string) []string {
	if m.sshHost == "" {
		return []string{verb, m.nameOrIDArg, "--via-depot"}
	}
	return []string{verb, m.nameOrIDArg}
}

func (f *Facts) blockedSteps(m exampleMachine) (steps []remedy.Step) {
	blockers := slices.DeleteFunc(slices.Clone(m.Readiness.Blockers), func(b wire.Blocker) bool { return !b.Blocks() })
	for _, b := range firstFew(blockers) {
		switch {
		case b.Code != wire.CodeDraining:
			steps = append(steps, remedy.Inspect(fmt.Sprintf("%s is blocked by %s: %s", m.nameOrIDArg, b.Code, b.Detail)))
			text := phrase.BlockerRemedyWithHost(b, m.nameOrIDArg, m.sshHost)
			steps = append(steps, remedy.Fix(cmp.Or(text, "fix the cause")).PerformedBy(m.managerToAsk))
		case f.canConnect(m):
			return []remedy.Step{remedy.Fix("a user drained it; to undrain it", m.connectArgs("undrain")...).PerformedBy(m.managerToAsk)}
		default:
			return []remedy.Step{remedy.Fix("a user drained it; to undrain it", "undrain", m.nameOrIDArg).PerformedBy("someone with SSH access to it")}
		}
	}

	if len(steps) == 0 {
		steps = append(steps, remedy.Inspect("to see the cause and how to fix it", "show", m.nameOrIDArg))
	}

	return append(steps, remedy.Fix("after that", "probe", m.nameOrIDArg).PerformedBy(m.managerToAsk))
}

func (f *Facts) clonedSteps(m exampleMachine) []remedy.Step {
	return []remedy.Step{remedy.Inspect("", "show", m.nameOrIDArg),
		remedy.Fix("shut down the host with the copy of " + m.nameOrIDArg + "'s disk").PerformedBy(whoAtMachine),
		remedy.Remove("after that", "rotate", m.idArg).PerformedBy(m.managerToAsk).Destroying("the access of whichever host checks in second; that host must join again")}
}

func (f *Facts) failedUpdateSteps(m exampleMachine) []remedy.Step {
	return []remedy.Step{remedy.Inspect("to see why", "logs", m.nameOrIDArg, "--request", "--wait").PerformedBy(m.managerToAsk),
		remedy.Fix("after fixing the cause, or with a newer fleet", "update", m.nameOrIDArg, "--or-order").PerformedBy(m.managerToAsk)}
}

func (f *Facts) unhealthySteps(m exampleMachine) (steps []remedy.Step) {
	if f.canConnect(m) {
		steps = append(steps, remedy.Inspect("to see why", m.connectArgs("checks")...).PerformedBy(m.managerToAsk),
			remedy.Inspect("to work on it", "shell", m.nameOrIDArg).PerformedBy(m.managerToAsk))
	} else {
		steps = append(steps, remedy.Inspect("to see which health check", "show", m.nameOrIDArg))
	}

	for _, r := range f.Releases {
		i := slices.IndexFunc(r.Machines, func(in planner.MachineSummary) bool { return in.ID == m.ID && isUnhealthy(in) })
		if i < 0 {
			continue
		}

		more, complete := f.unhealthyReleaseSteps(r, r.Machines[i], m)
		if complete && r.Machines[i].HealthCheckStopped { // a stopped check has no output to look at
			return more
		}

		steps = append(steps, more...)
		if complete {
			return steps
		}
	}

	return append(steps, remedy.Fix("fix the problem that the health check reports; the warning clears when the check passes").PerformedBy(m.managerToAsk))
}

func isUnhealthy(m planner.MachineSummary) bool {
	return m.State == releasestate.Unhealthy || m.FailsHealthCheck
}

// unhealthyReleaseSteps returns the steps for a machine that fails the check of one release. "complete" means that no other step
// helps until these steps are done.
func (f *Facts) unhealthyReleaseSteps(r planner.Summary, in planner.MachineSummary, m exampleMachine) (steps []remedy.Step, complete bool) {
	member := f.Caller.fullMemberToAsk()
	lost := "the depot has lost this machine's version of " + r.Name
	switch {
	case r.BlockingProblem != nil, in.RunsLostVersion && slices.ContainsFunc(r.Machines, lacksPerMachineFile):
		return append(steps, remedy.Fix("first follow the steps for the release "+r.Name).PerformedBy(member)), true
	case in.OrderAwaitingWindow != nil && in.TargetVersion != "" && !in.RunsLostVersion:
		steps = append(steps, f.installNowStep(r.Name, in))
	case in.OrderOnItsWay && in.State != releasestate.Unhealthy:
		steps = append(steps, remedy.Inspect("an order for "+r.Name+" is pending", "order", "ls", "--machine", m.nameOrIDArg))
	case in.OrderOnItsWay:
		return append(steps, remedy.Fix("wait for the pending order for "+r.Name+" to finish"),
			remedy.Inspect("to see what it is waiting for", "order", "ls", "--machine", m.nameOrIDArg)), true
	case in.RunsLostVersion && in.TargetVersion == "":
		return append(steps, remedy.Fix(lost+"; publish a version that selects the machine").PerformedBy(member),
			remedy.Remove("if it should leave "+r.Name+", publish a version with --only for all machines that should stay").PerformedBy(member).
				Destroying("all earlier versions and pilots of "+r.Name)), true
	case in.RunsLostVersion:
		steps = append(steps, remedy.Fix(lost+"; publish it again, or a new version").PerformedBy(member))
	case in.HealthCheckStopped:
		return append(steps,
			remedy.Fix("the health check for "+r.Name+" has stopped; to start it", "release", "sync", r.Name).PerformedBy(m.managerToAsk)), true
	case in.RemedyKind == planner.RemedyAgain:
		steps = append(steps, remedy.Fix("to install "+r.Name+" once more", "release", "sync", r.Name, "--again", argOrMalformed(in.Name)).
			PerformedBy(m.managerToAsk))
	}

	if in.RollbackHint != nil {
		steps = append(steps, in.RollbackHint.Step("if the version is the cause,").PerformedBy(member))
	}

	return steps, false
}

// lacksPerMachineFile reports whether a machine cannot get a new version until a member sends its per-machine file again.
func lacksPerMachineFile(m planner.MachineSummary) bool { return m.RemedyKind == planner.RemedyEach }

func (f *Facts) depotUnreachableSteps(m exampleMachine) []remedy.Step {
	return []remedy.Step{remedy.Inspect("for the cause, such as a rejected proxy password", "show", m.nameOrIDArg),
		remedy.Fix("if a firewall or proxy blocks the depot, allow its host and port").PerformedBy("the administrator of " + m.nameOrIDArg + "'s network"),
		remedy.Fix("after that, to clear the warning immediately", "run", m.nameOrIDArg, "--", "echo", "ok").PerformedBy(m.managerToAsk)}
}

func (f *Facts) oldAgentSteps(m exampleMachine) []remedy.Step {
	return []remedy.Step{remedy.Fix("", "update", m.nameOrIDArg, "--or-order").PerformedBy(m.managerToAsk)}
}

func (f *Facts) wrongClockSteps(m exampleMachine) []remedy.Step {
	return []remedy.Step{remedy.Inspect("for the command that sets its clock", "show", m.nameOrIDArg),
		remedy.Fix("set the clock, or the server's clock if all machines are listed").PerformedBy(m.managerToAsk)}
}

func (f *Facts) unnamedSteps(m exampleMachine) []remedy.Step {
	return []remedy.Step{remedy.Inspect("to see its host name", "show", m.idArg),
		remedy.Fix("to name it", "rename", m.idArg, "NAME").WithPlaceholder().PerformedBy(m.managerToAsk)}
}

func (f *Facts) stuckOrderSteps(m exampleMachine) []remedy.Step {
	steps := []remedy.Step{remedy.Inspect("", "order", "ls", "--machine", m.nameOrIDArg)}
	var oldest, missed *wire.OrderRecord
	for _, o := range slices.Backward(f.OpenOrdersByMachine[m.ID]) {
		switch {
		case o.IsRelay:
		case o.Code == wire.OrderSurvivors:
			return append(steps, remedy.Remove("the agent cannot kill the processes of "+o.ID+"; to reboot",
				"run", m.idArg, "--repair", "--", "sh", "-c", "reboot || sudo -n reboot").
				PerformedBy(m.managerToAsk).Destroying("any unfinished work running on "+m.nameOrIDArg))
		case o.State != wire.OrderWaiting:
			return append(steps, remedy.Fix("wait for "+o.ID+", which is still running"),
				remedy.Remove("if it hangs", "order", "cancel", m.nameOrIDArg+"/"+argOrMalformed(o.ID), "--running").
					PerformedBy(m.managerToAsk).Destroying("that order's unfinished work"))
		case slices.Contains(o.WaitsFor, wire.OrderWindowMissed):
			missed = cmp.Or(missed, &o)
		case oldest == nil && !slices.Contains(o.WaitsFor, wire.OrderNotBefore):
			oldest = &o
		}
	}

	oldest = cmp.Or(missed, oldest) // an older order may just be waiting for its own window
	if oldest == nil {
		return append(steps, remedy.Fix("cancel the order that is blocking the others").PerformedBy(m.managerToAsk))
	}

	for _, reason := range firstFew(oldest.WaitsFor) {
		steps = append(steps, phrase.WaitReasonStep(*oldest, argOrMalformed(reason), m.nameOrIDArg).PerformedBy(m.managerToAsk))
	}

	return append(steps, remedy.Remove("if it is no longer needed", "order", "cancel", m.nameOrIDArg+"/"+argOrMalformed(oldest.ID)).
		PerformedBy(m.managerToAsk).Destroying("that order"))
}
