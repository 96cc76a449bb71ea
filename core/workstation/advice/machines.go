package advice

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/release"
	"fleet.example/fleet/core/workstation/view"
)

// Concerns returns the machines that need attention. For an older plane, it derives them from the counts.
func Concerns(doc wire.Overview) []wire.Concern {
	if doc.Concerns != nil {
		return doc.Concerns
	}
	return slices.DeleteFunc([]wire.Concern{
		{Kind: wire.ConcernSilent, Count: doc.Machines.Silent, First: doc.Silent},
		{Kind: wire.ConcernBlocked, Count: doc.Machines.Blocked, First: doc.Blocked},
		{Kind: wire.ConcernClone, Count: doc.Machines.Clones, First: doc.Clones},
		{Kind: wire.ConcernNever, Count: doc.Machines.Never, First: doc.Never},
		{Kind: wire.ConcernStuck, Count: doc.StuckOrders, First: doc.Stuck},
	}, func(c wire.Concern) bool { return c.Count == 0 })
}

// subject is the machine that the steps of a concern are for. Once it is well, the next one takes its place.
type subject struct {
	wire.Machine
	arg  string // names it in a command
	who  string // the Step.Who for changing it
	host string // its SSH destination, or ""
}

func (f *Facts) subjectAt(place wire.MachinePlace) subject {
	m := subject{Machine: f.Machines[place.ID], arg: word(place.ID), host: f.Hosts[place.ID]}
	if f.Machines[place.Name].ID == place.ID {
		m.arg = word(place.Name)
	}
	m.who = f.Caller.manager(m.Owner)
	return m
}

// concernKind has the words for the state of a machine, the flags of fleet ls that list such machines, and the steps for one.
type concernKind struct {
	state  string
	filter []string
	steps  func(*Facts, subject) []Step
}

var concernKinds = map[string]concernKind{
	wire.ConcernSilent:  {"silent", []string{"--lifecycle", "unknown"}, (*Facts).absent},
	wire.ConcernDown:    {"not back from a shutdown", []string{"--lifecycle", "stopped"}, (*Facts).absent},
	wire.ConcernNever:   {"never checked", []string{"--presence", "never"}, (*Facts).neverChecked},
	wire.ConcernBlocked: {"blocked", []string{"--readiness", "blocked"}, (*Facts).blocked},
	wire.ConcernClone:   {"possibly cloned", nil, (*Facts).cloned},
	wire.ConcernVersion: {"with a failed version of the agent", []string{"--blocker", wire.CodeVersionFailed}, (*Facts).failedUpdate},
	wire.ConcernHealth:  {"failing a health check", []string{"--blocker", wire.CodeHealthFailing}, (*Facts).unhealthy},
	wire.ConcernDepot:   {"whose proxy refuses the depot", []string{"--blocker", wire.CodeDepotBlocked}, (*Facts).keptFromDepot},
	wire.ConcernStuck:   {"with stuck orders", nil, (*Facts).stuck},
}

func (f *Facts) machines() (items []Item) {
	for _, c := range Concerns(f.Overview) {
		kind, known := concernKinds[c.Kind] // a newer plane can know more kinds
		if c.Kind == wire.ConcernHealth {
			kind.state = cmp.Or(f.stoppedChecks(c), kind.state)
		}
		names := namesOf(c.First)
		it := Item{Kind: c.Kind, Machines: names, Problem: fmt.Sprintf("%d %s: %s", c.Count, cmp.Or(kind.state, c.Kind), someNames(names, c.Count))}
		if kind.filter != nil || !known || len(names) == 0 {
			it.Steps = []Step{look(append([]string{"ls"}, kind.filter...)...)}
		}
		if known && len(names) > 0 {
			it.Steps = append(it.Steps, f.stepsFor(c, kind)...)
		}
		items = append(items, it)
	}
	return items
}

// stoppedChecks returns the state of unhealthy machines if a check has stopped on one of them, and otherwise "".
func (f *Facts) stoppedChecks(c wire.Concern) string {
	var warnings, stopped int
	for _, place := range c.First {
		for _, b := range f.Machines[place.ID].Readiness.Blockers {
			if b.Code == wire.CodeHealthFailing {
				warnings++
			}
		}
		for _, r := range f.Machines[place.ID].Releases {
			if r.CheckStopped {
				stopped++
			}
		}
	}
	switch {
	case stopped == 0:
		return ""
	case stopped < warnings, len(c.First) < c.Count:
		return "with a stopped or failing health check"
	}
	return "with a stopped health check"
}

// stepsFor prefers a machine that is present, because no command reaches the others.
func (f *Facts) stepsFor(c wire.Concern, kind concernKind) []Step {
	i := slices.IndexFunc(c.First, func(p wire.MachinePlace) bool { return f.Machines[p.ID].Presence == wire.Present })
	m := f.subjectAt(c.First[max(i, 0)])
	if m.Presence == wire.Absent && c.Kind != wire.ConcernSilent && c.Kind != wire.ConcernDown {
		return []Step{step(Mend, m.arg+" is absent, and this is its last report; bring it back first").by(atMachine), deletion(m.arg, m.who)}
	}
	return kind.steps(f, m)
}

func deletion(machine, who string) Step {
	return step(Remove, "if "+machine+" is gone for good", "delete", machine).by(who).
		destroying("its labels, its waiting orders and its access; to return, it must join again")
}

// furtherSilence is how many more days the advice lets a machine be away. After them, it needs attention again.
const furtherSilence = 30

func (f *Facts) absent(m subject) (steps []Step) {
	if _, replaced := m.Labels[naming.ReplacedLabel]; replaced {
		remove := deletion(m.arg, m.who)
		remove.Text = "another machine has replaced it"
		return []Step{remove}
	}
	changes := func(o wire.OrderRecord) bool { return o.State == wire.OrderRunning && !o.Meeting }
	if i := slices.IndexFunc(f.OpenOrders[m.ID], changes); i >= 0 {
		order := m.arg + "/" + word(f.OpenOrders[m.ID][i].ID)
		steps = append(steps, step(Look, "it went away during an order; its --undo, if any, may bring it back", "order", "show", order))
	}
	if m.host != "" {
		steps = append(steps, step(Mend, "if SSH reaches it", "start", m.arg).by(m.who))
	}
	days := furtherSilence
	if age := m.LastCheckAgeS; age != nil {
		days += int(*age / (24 * 60 * 60))
	}
	away := fmt.Sprintf("if %s may be off (last check %s ago)", m.arg, view.Age(m.LastCheckAgeS))
	return append(steps,
		step(Mend, "if it should be on, check its power and its network").by(atMachine),
		step(Accept, away, "label", m.arg, fmt.Sprintf("%s=%dd", naming.SilenceLabel, days)).by(m.who).
			destroying(fmt.Sprintf("its alarm for every silence under %d days, until you remove the label", days)),
		deletion(m.arg, m.who))
}

func (f *Facts) neverChecked(m subject) []Step {
	remove := step(Remove, "if "+m.arg+" will not join", "delete", m.arg).by(m.who).destroying("its labels, its waiting orders and its right to join")
	switch {
	case m.Admission != nil && m.Admission.Expired:
		remove.Text = "its admission has expired; before you admit it again"
		return []Step{remove}
	case m.Admission != nil:
		return []Step{step(Mend, "let it join with its admission before "+printable.Time(m.Admission.ExpiresAt.Time)).by(atMachine), remove}
	case m.host != "":
		return []Step{step(Mend, "to finish the installation", "install", m.host).by(m.who), remove}
	}
	return []Step{step(Mend, "unless it has joined only now, check its power and its network").by(atMachine), remove}
}

// canConnect reports whether a command gets to the machine's agent, over SSH or through the built-in depot.
func (f *Facts) canConnect(m subject) bool { return m.host != "" || f.CanMeet }

// connecting returns the arguments of such a command. Only a terminal chooses the depot by itself.
func (m subject) connecting(verb string) []string {
	if m.host == "" {
		return []string{verb, m.arg, "--via-depot"}
	}
	return []string{verb, m.arg}
}

func (f *Facts) blocked(m subject) (steps []Step) {
	blockers := slices.DeleteFunc(slices.Clone(m.Readiness.Blockers), func(b wire.Blocker) bool { return !b.Blocks() })
	for _, b := range firstFew(blockers) {
		switch {
		case b.Code != wire.CodeDraining:
			steps = append(steps, step(Look, fmt.Sprintf("%s has %s: %s", m.arg, b.Code, b.Detail)))
			remedy := view.RemedyAt(b, m.arg, m.host)
			steps = append(steps, step(Mend, cmp.Or(remedy, "remove that cause")).by(m.who))
		case f.canConnect(m):
			return []Step{step(Mend, "a person has drained it; to end that", m.connecting("undrain")...).by(m.who)}
		default:
			return []Step{step(Mend, "a person has drained it; to end that", "undrain", m.arg).by("somebody whose SSH reaches it")}
		}
	}
	if len(steps) == 0 {
		steps = append(steps, step(Look, "for the cause and its remedy", "show", m.arg))
	}
	return append(steps, step(Mend, "after that", "probe", m.arg).by(m.who))
}

func (f *Facts) cloned(m subject) []Step {
	return []Step{look("show", m.arg),
		step(Mend, "switch off the copy of "+m.arg+"'s disk").by(atMachine),
		step(Remove, "after that", "rotate", m.arg).by(m.who).destroying("the access of the one that checks in second; it must join again")}
}

func (f *Facts) failedUpdate(m subject) []Step {
	return []Step{step(Look, "to see why", "logs", m.arg, "--request", "--wait").by(m.who),
		step(Mend, "once the cause is gone, or with a newer fleet", "update", m.arg, "--or-order").by(m.who)}
}

func (f *Facts) unhealthy(m subject) (steps []Step) {
	if f.canConnect(m) {
		steps = append(steps, step(Look, "to see why", m.connecting("checks")...).by(m.who),
			step(Look, "to work on it", "shell", m.arg).by(m.who))
	} else {
		steps = append(steps, step(Look, "to see which check", "show", m.arg))
	}
	for _, r := range f.Releases {
		i := slices.IndexFunc(r.Machines, func(in release.MachineSummary) bool {
			return in.ID == m.ID && (in.State == standing.Unhealthy || in.FailsCheck)
		})
		switch {
		case i < 0:
		case r.Problem != nil, r.Machines[i].Lost && slices.ContainsFunc(r.Machines, lacksEntry):
			return append(steps, step(Mend, "first follow the steps for the release "+r.Name).by(f.Caller.member()))
		case r.Machines[i].Windowed != nil && r.Machines[i].Target != "" && !r.Machines[i].Lost:
			steps = append(steps, f.stepBeforeWindow(r.Name, r.Machines[i]))
		case r.Machines[i].OnItsWay && r.Machines[i].State != standing.Unhealthy:
			steps = append(steps, step(Look, "an order of "+r.Name+" is on its way", "order", "ls", "--machine", m.arg))
		case r.Machines[i].OnItsWay:
			return append(steps, step(Mend, "wait for the order of "+r.Name+" that is on its way"),
				step(Look, "to see what it waits for", "order", "ls", "--machine", m.arg))
		case r.Machines[i].Lost && r.Machines[i].Target == "":
			return append(steps, step(Mend, "the depot has lost this machine's version of "+r.Name+"; publish a version that selects the machine").by(f.Caller.member()),
				step(Remove, "if it should leave "+r.Name+", publish a version with --only for all machines that should stay").by(f.Caller.member()).
					destroying("all earlier versions and pilots of "+r.Name))
		case r.Machines[i].Lost:
			steps = append(steps, step(Mend, "the depot has lost this machine's version of "+r.Name+"; publish it again, or a new version").by(f.Caller.member()))
		case r.Machines[i].CheckStopped:
			return []Step{step(Mend, "the check of "+r.Name+" has stopped; to start it", "release", "sync", r.Name).by(m.who)}
		case r.Machines[i].Remedy == release.RemedyAgain:
			steps = append(steps, step(Mend, "to install "+r.Name+" once more", "release", "sync", r.Name, "--again", word(r.Machines[i].Name)).by(m.who))
		}
		steps = append(steps, f.stepsBack(r, m.ID)...)
	}
	return append(steps, step(Mend, "mend what the check reports; its next success ends the warning").by(m.who))
}

// lacksEntry reports whether a machine refuses every new version until a member gives its entry again.
func lacksEntry(m release.MachineSummary) bool { return m.Remedy == release.RemedyEach }

// stepsBack returns the step that takes back the version whose check fails on a machine, if there is a way back.
func (f *Facts) stepsBack(r release.Summary, id string) []Step {
	i := slices.IndexFunc(r.Machines, func(in release.MachineSummary) bool { return in.ID == id && in.Back != nil })
	if i < 0 {
		return nil
	}
	back := r.Machines[i].Back
	args := slices.Concat([]string{"release", "back"}, back.Args)
	return []Step{step(Mend, "if the version is the cause, "+back.Effect(), args...).by(f.Caller.member())}
}

func (f *Facts) keptFromDepot(m subject) []Step {
	return []Step{step(Mend, "allow connections to the depot's host and port").by("the administrator of " + m.arg + "'s proxy"),
		step(Mend, "after that, any output ends the warning", "run", m.arg, "--", "echo", "ok").by(m.who)}
}

func (f *Facts) stuck(m subject) []Step {
	steps := []Step{look("order", "ls", "--machine", m.arg)}
	var oldest *wire.OrderRecord
	for _, o := range slices.Backward(f.OpenOrders[m.ID]) {
		switch {
		case o.Meeting:
		case o.Code == wire.OrderSurvivors:
			return append(steps, step(Remove, "the agent cannot end the processes of "+o.ID+"; to reboot", "run", m.arg, "--repair", "--", "sh", "-c", "reboot || sudo -n reboot").
				by(m.who).destroying("the unfinished work of all that runs on "+m.arg))
		case o.State != wire.OrderWaiting:
			return append(steps, step(Mend, "wait for "+o.ID+", which still runs"),
				step(Remove, "if it hangs", "order", "cancel", m.arg+"/"+word(o.ID), "--running").by(m.who).destroying("the unfinished work of that order"))
		case oldest == nil && !slices.Contains(o.WaitsFor, wire.OrderNotBefore):
			oldest = &o
		}
	}
	if oldest == nil {
		return append(steps, step(Mend, "end the order that holds up the others").by(m.who))
	}
	cause := oldest.ID + " waits for " + strings.Join(oldest.WaitsFor, ", ")
	return append(steps, step(Look, cause+"; for the machine's remedy", "show", m.arg),
		step(Remove, "if it need not run", "order", "cancel", m.arg+"/"+word(oldest.ID)).by(m.who).destroying("that order"))
}
