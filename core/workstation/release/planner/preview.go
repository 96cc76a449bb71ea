package planner

import (
	"cmp"
	"slices"

	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/release/history"
)

// Preview is what a command shows before it acts: the outcome for each machine of the release, and any warnings.
type Preview struct {
	Version         wire.ReleaseMark  // a sync's plan has only the name
	Selection       history.Selection // of the revision that the plan stores, if any
	RestoredVersion wire.ReleaseMark  // the earlier version that a rollback publishes again, if any
	Outcomes        []Outcome
	Warnings        []string
	// Hints has commands that the user may want to run next.
	Hints []remedy.Step
	// ConfirmWarnings lists reasons why the plan may not be what the user meant. In a terminal, the command then asks for
	// confirmation. In a script, it only warns.
	ConfirmWarnings []string
	// HasUnaskedDowngrade means that one of ConfirmWarnings is about a downgrade that the command line does not name. A script
	// then needs --yes.
	HasUnaskedDowngrade bool
}

// Action is what a plan does to a machine.
type Action string

// Values of Action. The first three create orders.
const (
	ActionInstall     Action = "install"
	ActionRenewCheck  Action = "check"  // only the health check starts again
	ActionLeave       Action = "remove" // the machine forgets the release
	ActionCancelOrder Action = "cancel" // a waiting order is cancelled
	ActionUnchanged   Action = "unchanged"
	ActionSkip        Action = "skipped" // the machine should get an order, and cannot
)

// actionOrder lists the actions in the order in which a preview shows them.
var actionOrder = []Action{ActionInstall, ActionRenewCheck, ActionLeave, ActionCancelOrder, ActionUnchanged, ActionSkip}

// Effect is an action, with the versions before and after it.
type Effect struct {
	Action      Action           `json:"action"`           // what happens on the machines; install, check and remove create orders
	FromVersion string           `json:"from"`             // the installed version; empty if there is none
	ToVersion   string           `json:"to,omitempty"`     // the version of the order
	Reason      string           `json:"reason,omitempty"` // why, in words
	Window      wire.DailyWindow `json:"window,omitempty"` // of the order
}

// Outcome is an effect on one machine. A machine with two orders has two outcomes.
type Outcome struct {
	Effect
	MachineID, MachineName string
	NotSelected            bool  // the machine belongs to the release, but the command does not select it
	Err                    error // set if skipping the machine makes the command fail
}

// Change is one effect with the names of all its machines.
type Change struct {
	Effect
	Machines []string `json:"machines"` // the names of the machines
}

// GroupOutcomesByEffect groups the outcomes, with the orders first.
func (p *Preview) GroupOutcomesByEffect() []Change {
	changes := []Change{}
	index := map[Effect]int{}
	for _, o := range p.Outcomes {
		i, known := index[o.Effect]
		if !known {
			i = len(changes)
			index[o.Effect] = i
			changes = append(changes, Change{Effect: o.Effect})
		}
		changes[i].Machines = append(changes[i].Machines, o.MachineName)
	}

	slices.SortStableFunc(changes, func(x, y Change) int {
		return cmp.Or(cmp.Compare(slices.Index(actionOrder, x.Action), slices.Index(actionOrder, y.Action)),
			nameset.CompareNatural(y.FromVersion, x.FromVersion))
	})
	return changes
}

// HasAction reports whether the plan has one of these actions.
func (p *Preview) HasAction(wanted ...Action) bool {
	return slices.ContainsFunc(p.Outcomes, func(o Outcome) bool { return slices.Contains(wanted, o.Action) })
}

// AddOutcome records an outcome for a machine, filling in its ID, name and installed version.
func (p *Preview) AddOutcome(m *history.Machine, o Outcome) {
	o.MachineID, o.MachineName = m.ID, m.DisplayName()
	o.FromVersion = m.InstalledVersion(p.Version.Name).Version
	p.Outcomes = append(p.Outcomes, o)
}

// AddCancellations adds an outcome for each of these waiting orders.
func (p *Preview) AddCancellations(m *history.Machine, orders []wire.OrderRecord) {
	for _, o := range orders {
		p.AddOutcome(m, Outcome{Action: ActionCancelOrder, ToVersion: o.Release.Version})
	}
}

// MachinesWithoutOutcome returns the machines that have no outcome yet.
func (p *Preview) MachinesWithoutOutcome(machines []*history.Machine) []*history.Machine {
	listed := map[string]bool{}
	for _, o := range p.Outcomes {
		listed[o.MachineID] = true
	}
	return history.Filter(machines, func(m *history.Machine) bool { return !listed[m.ID] })
}

// AddUnchanged adds those of the selected machines that have no outcome yet.
func (p *Preview) AddUnchanged(selected []*history.Machine) {
	for _, m := range p.MachinesWithoutOutcome(selected) {
		p.AddOutcome(m, Outcome{Effect: p.unchangedEffect(m)})
	}
}

// AddUnselected adds the rest of the release's machines.
func (p *Preview) AddUnselected(r *history.Release) {
	for _, m := range p.MachinesWithoutOutcome(machinesInRelease(r)) {
		p.AddOutcome(m, Outcome{Effect: p.unchangedEffect(m), NotSelected: true})
	}
}

func (p *Preview) unchangedEffect(m *history.Machine) Effect {
	for _, o := range m.Report.Orders {
		if history.IsOrderOf(o, p.Version.Name) && releasestate.IsOrderOpen(&o) {
			return Effect{Action: ActionUnchanged, Reason: "already has an order for " + cmp.Or(o.Release.Version, "the removal")}
		}
	}

	switch has := m.InstalledVersion(p.Version.Name).Version; has {
	case "":
		return Effect{Action: ActionUnchanged, Reason: "has no version"}
	case p.Version.Version:
		return Effect{Action: ActionUnchanged}
	default:
		return Effect{Action: ActionUnchanged, Reason: "keeps " + has}
	}
}

// machinesInRelease returns the machines that have the release installed or should have it. A job cannot read selections, so it
// gets only the former.
func machinesInRelease(r *history.Release) []*history.Machine {
	all := r.AssignableVersions()
	return history.Filter(r.TeamMachines, func(m *history.Machine) bool {
		if m.InstalledVersion(r.Name).Version != "" {
			return !m.IsReplacedOrExpired()
		}
		target := all.Assign(m).Target
		return target != nil && target.OpenedBody != nil
	})
}

// AddDowngradeWarning is like AddConfirmWarning, and also sets HasUnaskedDowngrade.
func (p *Preview) AddDowngradeWarning(text string) {
	p.AddConfirmWarning(text)
	p.HasUnaskedDowngrade = p.HasUnaskedDowngrade || text != ""
}

// AddConfirmWarning adds to ConfirmWarnings, unless the text is empty.
func (p *Preview) AddConfirmWarning(text string) {
	if text != "" {
		p.ConfirmWarnings = append(p.ConfirmWarnings, text)
	}
}
