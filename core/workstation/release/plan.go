package release

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/batch"
)

// Plan is what a command will do to the machines of one release. Making a plan runs every check that needs no signature
// or write. A dry run prints the plan, and the real command prints it and calls Apply, which submits the same orders.
type Plan struct {
	Version  wire.ReleaseMark // a sync's plan has only the name
	For      Selection        // of the revision that the plan stores, if any
	Restores wire.ReleaseMark // the earlier version that a rollback publishes again, if any
	Outcomes []Outcome
	Warnings []string
	// Hints has commands that the person may want to run next.
	Hints []remedy.Step
	// Doubt says why the person may not have meant this plan, or is empty. A command then asks at a terminal, and
	// warns in a script.
	Doubt string

	apply func(context.Context) (Sent, error)
}

// Apply signs, stores and submits. Book.Sync applies its plans itself.
func (p *Plan) Apply(ctx context.Context) (Sent, error) { return p.apply(ctx) }

// emptyPlan returns a plan that submits no order.
func emptyPlan(version wire.ReleaseMark) *Plan {
	return &Plan{Version: version, apply: func(context.Context) (Sent, error) { return Sent{Version: version}, nil }}
}

// Action is what a plan does to a machine.
type Action string

// The first three actions are orders.
const (
	Installs     Action = "install"
	RenewsCheck  Action = "check"  // only the health check starts again
	Leaves       Action = "remove" // the machine forgets the release
	CancelsOrder Action = "cancel" // a waiting order is cancelled
	Unchanged    Action = "unchanged"
	Skipped      Action = "skipped" // the machine should get an order, and cannot
)

// actions has the sequence in which a plan lists them.
var actions = []Action{Installs, RenewsCheck, Leaves, CancelsOrder, Unchanged, Skipped}

// Effect is an action with its versions.
type Effect struct {
	Action Action           `json:"action"`
	From   string           `json:"from"`         // the installed version; empty if there is none
	To     string           `json:"to,omitempty"` // the version of the order
	Reason string           `json:"reason,omitempty"`
	Window wire.DailyWindow `json:"window,omitempty"` // of the order
}

// Outcome is an effect on one machine. A machine with two orders has two outcomes.
type Outcome struct {
	Effect
	ID, Name string
	Outside  bool  // the machine belongs to the release, but the command does not select it
	Err      error // set if skipping the machine makes the command fail
}

// Change is one effect with the names of all its machines.
type Change struct {
	Effect
	Machines []string `json:"machines"`
}

// Changes groups the outcomes, with the orders first.
func (p *Plan) Changes() []Change {
	changes := []Change{}
	index := map[Effect]int{}
	for _, o := range p.Outcomes {
		i, known := index[o.Effect]
		if !known {
			i = len(changes)
			index[o.Effect] = i
			changes = append(changes, Change{Effect: o.Effect})
		}
		changes[i].Machines = append(changes[i].Machines, o.Name)
	}
	slices.SortStableFunc(changes, func(x, y Change) int {
		return cmp.Or(cmp.Compare(slices.Index(actions, x.Action), slices.Index(actions, y.Action)), nameset.Compare(y.From, x.From))
	})
	return changes
}

// Has reports whether the plan has one of these actions.
func (p *Plan) Has(wanted ...Action) bool {
	return slices.ContainsFunc(p.Outcomes, func(o Outcome) bool { return slices.Contains(wanted, o.Action) })
}

func (p *Plan) add(m *machine, o Outcome) {
	o.ID, o.Name = m.ID, m.label()
	o.From = m.has(p.Version.Name).Version
	p.Outcomes = append(p.Outcomes, o)
}

// addBatch adds the machines of a prepared batch.
func (p *Plan) addBatch(ready *prepared) {
	byID := map[string]*machine{}
	for _, m := range ready.machines {
		byID[m.ID] = m
	}
	for _, a := range ready.orders.Addressees {
		if a.Err != nil {
			p.add(byID[a.ID], Outcome{Effect: skippedFor(a.Err), Err: a.Err})
		} else {
			p.add(byID[a.ID], Outcome{Effect: ready.effectOn(a)})
		}
	}
	for _, a := range ready.orders.Withheld {
		p.add(byID[a.ID], Outcome{Effect: skippedFor(a.Err)})
	}
	for _, m := range ready.frozen {
		p.add(m, Outcome{Effect: frozenEffect(m, p.Version.Name)})
	}
	p.Warnings = append(p.Warnings, ready.freezeWarnings()...)
}

// effectOn describes the order of one machine.
func (ready *prepared) effectOn(a *batch.Addressee) Effect {
	e := Effect{Action: ready.action(), To: ready.version.Version, Window: a.Window().Window}
	if !e.Window.IsZero() {
		e.Reason = "in the window " + a.Window().Describe(ready.body.Work.NotBefore)
	}
	return e
}

func skippedFor(err error) Effect {
	return Effect{Action: Skipped, Reason: strings.TrimPrefix(fault.Of(err).Msg, "no order, because ")}
}

func (p *Plan) addCancellations(m *machine, orders []wire.OrderRecord) {
	for _, o := range orders {
		p.add(m, Outcome{Effect: Effect{Action: CancelsOrder, To: o.Release.Version}})
	}
}

// unlisted returns the machines that have no outcome yet.
func (p *Plan) unlisted(machines []*machine) []*machine {
	listed := map[string]bool{}
	for _, o := range p.Outcomes {
		listed[o.ID] = true
	}
	return keep(machines, func(m *machine) bool { return !listed[m.ID] })
}

// addUnchanged adds those of the selected machines that have no outcome yet.
func (p *Plan) addUnchanged(selected []*machine) {
	for _, m := range p.unlisted(selected) {
		p.add(m, Outcome{Effect: p.unchanged(m)})
	}
}

// addOthers adds the rest of the release's machines.
func (p *Plan) addOthers(r *Release) {
	for _, m := range p.unlisted(r.members()) {
		p.add(m, Outcome{Effect: p.unchanged(m), Outside: true})
	}
}

func (p *Plan) unchanged(m *machine) Effect {
	for _, o := range m.report.Orders {
		if isOrderOf(o, p.Version.Name) && standing.IsOpen(&o) {
			return Effect{Action: Unchanged, Reason: "already has an order for " + cmp.Or(o.Release.Version, "the removal")}
		}
	}
	switch has := m.has(p.Version.Name).Version; has {
	case "":
		return Effect{Action: Unchanged, Reason: "has no version"}
	case p.Version.Version:
		return Effect{Action: Unchanged}
	default:
		return Effect{Action: Unchanged, Reason: "keeps " + has}
	}
}

func isOrderOf(o wire.OrderRecord, release string) bool {
	return o.Release != nil && o.Release.Name == release
}

// members returns the machines that have the release, or should have it as far as this computer can read.
func (r *Release) members() []*machine {
	all := r.candidates()
	return keep(r.machines, func(m *machine) bool {
		if m.has(r.Name).Version != "" {
			return !m.isRetired()
		}
		target := all.assign(m).target
		return target != nil && target.body != nil
	})
}
