package planner

import (
	"cmp"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
)

// Request holds the options of a sync. The zero value is a plain fleet release sync of all machines.
type Request struct {
	Failed   bool // repeat orders that have failed
	WithEach bool
	Only     map[string]bool // the IDs of the machines; nil for all
	// Again is the selection of --again, or nil. Those machines install their version again.
	Again  *history.Selection
	Window orderspec.Window // only Daily is used, and only with Again
	// Kept holds the numbers of the versions that just got a new author. Their health checks and waiting orders are
	// sent again, because machines stop those of a key that is removed.
	Kept map[int64]bool
	// ChangedLabels lists the label keys that this command just set or removed. For an order without a wire.OrderBasis,
	// that is the only way to tell that a label changed.
	ChangedLabels []string
	// FormerName is the previous name of the machine in Only, if this command just renamed it.
	FormerName string
}

// Concerns reports whether the request applies to a machine.
func (req Request) Concerns(m *history.Machine) bool { return req.Only == nil || req.Only[m.ID] }

// mayOrder reports whether a sync may send the machine an order. After a failure, the user must ask with --failed or
// --again. Otherwise a sync run from cron would repeat the failure forever.
func (req Request) mayOrder(m MachineState) bool {
	return m.State != releasestate.Failed || req.Failed || req.Again != nil
}

// Planner decides for the machines of one release. Its methods change nothing.
type Planner struct {
	Request
	// Moves is the result of FindMoves. Without it, no machine counts as moved.
	Moves map[string]Move
	// AtPlane holds, by ID, the machines from Affected with the plane's copy of their names and labels, to compare with
	// the signed ones. It can be nil.
	AtPlane map[string]*history.Machine

	r           *history.Release
	all         history.Candidates
	memberships history.Candidates            // nil if no machine may leave
	health      map[int64]releasestate.Health // see healthOf
	replaced    map[string][]int64            // see replacedVersions
}

// New returns the planner for a release, at the time at which the release was read.
func New(r *history.Release, req Request) *Planner {
	return &Planner{Request: req, r: r, all: r.Candidates(), memberships: memberships(r), health: healthOf(r), replaced: replacedVersions(r)}
}

// Reason says why a machine gets an order, or why its order is cancelled. The package comment gives the rule for each
// value.
type Reason string

// Reasons for cancelling a waiting order.
const (
	NotSelected      Reason = "the machine's labels no longer select it"
	VersionCancelled Reason = "the version was cancelled or rolled back"
	Frozen           Reason = "the machine is frozen"
	ForeignEntry     Reason = "its entry belongs to a name or label that the machine has lost"
	ReplacedEntry    Reason = "its entry was replaced"
	OtherWindow      Reason = "the machine has another window"
	OtherAuthor      Reason = "the version has another author"
	HeldByPlane      Reason = "the machine's name or labels changed"
	Inherited        Reason = "the machine replaces one that ran this version"
)

// Reasons for creating an order. ReplacedEntry, OtherAuthor and NotSelected from the list above can create one too, and
// Asked can also cancel one.
const (
	Asked        Reason = "the command asks for a new order"
	Behind       Reason = "the machine is missing its good version"
	Missed       Reason = "the machine missed the version that is being rolled out"
	Hotfix       Reason = "the machine's hotfix needs a new order"
	CheckStopped Reason = "the health check has stopped"
)

// Disputed is the reason for skipping a machine whose name or labels differ at the plane.
const Disputed Reason = "the plane and this workstation disagree about the machine's name or labels"

// Decision is one action on one machine.
type Decision struct {
	Action  Action
	Reason  Reason
	Version *history.Revision // for Installs and RenewsCheck
	Order   wire.OrderRecord  // for CancelsOrder
}

// Decide returns what a sync does to one machine: first the waiting orders to cancel, and then the orders that the
// machine needs once those are gone.
func (p *Planner) Decide(m *history.Machine) (decisions []Decision) {
	if p.isDisputed(m) {
		return []Decision{{Action: Skipped, Reason: Disputed}}
	}

	cancelled := map[string]bool{}
	cancelOutdated := func(m *history.Machine) {
		for _, o := range m.WaitingFor(p.r.Name) {
			if reason := p.whyOutdated(m, o); reason != "" {
				decisions = append(decisions, Decision{Action: CancelsOrder, Reason: reason, Order: o})
				cancelled[o.ID] = true
			}
		}
	}

	cancelOutdated(m)
	if len(cancelled) > 0 { // an order for an earlier version could now run, and may carry an outdated secret
		cancelOutdated(m.WithOutdated(func(o wire.OrderRecord) bool { return cancelled[o.ID] }))
	}
	if p.mustForget(m) {
		decisions = append(decisions, Decision{Action: Leaves, Reason: NotSelected})
	}

	m = m.WithOutdated(func(o wire.OrderRecord) bool { return cancelled[o.ID] || p.countsAsOutdated(o) })
	if a := p.all.Assign(m); a.Latest != nil {
		decisions = append(decisions, p.ordersFor(stateOf(p.r, m, a))...)
	}

	return decisions
}

// ordersFor returns the orders that a machine lacks.
func (p *Planner) ordersFor(m MachineState) (orders []Decision) {
	if m.NeedsLastGood && p.mayOrder(m) && !p.awaitsUnsentRollback(m.Machine) && !p.wouldDowngrade(m) {
		orders = append(orders, Decision{Action: Installs, Reason: Behind, Version: m.Target})
	}

	switch v := cmp.Or(m.current(), p.keptMeanwhile(m)); {
	case v == nil:
	case m.Has.Number == 0: // v is its former version
		if p.mustReinstall(m, v) {
			orders = append(orders, Decision{Action: Installs, Reason: Behind, Version: v})
		}
	default:
		if action, reason := p.decideRepair(m, v); action != Unchanged {
			orders = append(orders, Decision{Action: action, Reason: reason, Version: v})
		}
	}

	if m.NeedsNewOrder && m.Latest.Batch != nil {
		orders = append(orders, Decision{Action: Installs, Reason: Missed, Version: m.Latest})
	}
	if v := p.outdatedHotfix(m); v != nil {
		orders = append(orders, Decision{Action: Installs, Reason: Hotfix, Version: v})
	}

	return orders
}

// outdatedHotfix returns the hotfix that a frozen machine needs a new order for, because fleet cancelled its previous
// order as outdated. It returns nil if there is none. The plane's record of the old order is not enough, because the
// plane could then override a freeze. The signed revision must also list the machine in Overrides.
func (p *Planner) outdatedHotfix(m MachineState) *history.Revision {
	o := m.OrderFor(m.Latest)
	if !m.frozen || !releasestate.IsOutdated(o) {
		return nil
	}

	v := p.r.RevisionOf(*o)
	if !isHotfix(*o, v, m.Machine) || !overridesFreeze(v, m.Machine) {
		return nil
	}
	if history.IsGood(v) || (v.State == history.Unproven && v.Batch != nil) {
		return v
	}

	return nil
}

// keptMeanwhile returns the version that a machine keeps while its update is delayed, either by a window or because the
// new version is unhealthy. An urgent repair, such as a new secret, can then reinstall that version instead of waiting
// for the update. It returns nil if no update is delayed, or if the installed version cannot be installed again.
func (p *Planner) keptMeanwhile(m MachineState) *history.Revision {
	isBehind := m.Target != nil && m.Target.Content != nil && p.r.VersionOn(m.Machine).Number < m.Target.Mark().Number
	if !isBehind || !m.Report.SupportsRings {
		return nil
	}

	hasWindow := m.Labels[releasestate.WindowLabel] != "" || !m.Target.Content.Work.Window.IsZero()
	waitsForWindow := hasWindow && !p.Window.DailySet // with --window, the repair would start no earlier than the update
	isNamed := p.Again != nil && p.Again.NamesMachine(m.Machine)
	waitsForHealth := p.health[m.Target.Mark().Number].BlocksRollout() && !isNamed
	if !waitsForWindow && !waitsForHealth {
		return nil
	}

	v := p.r.GoodVersionOn(m.Machine)
	if v == nil || !v.Selects(m.Machine) { // the version of a former ring must not get the new ring's secret
		return nil
	}
	if checkInstallable(p.r, v) != nil {
		return nil
	}

	return v
}

// checkInstallable returns an error unless a member may sign orders that install a version.
func checkInstallable(r *history.Release, v *history.Revision) error {
	if err := cmp.Or(r.CheckUsable(v), r.CheckAfterGaps(v)); err != nil {
		return err
	}
	return r.CheckFiles(v)
}

// decideRepair decides whether a machine must reinstall the version that it already has, or restart that version's
// health check.
func (p *Planner) decideRepair(m MachineState, installed *history.Revision) (Action, Reason) {
	lastRepair := m.RepeatOf(p.r.Name)
	mayRepair := !releasestate.IsOpen(lastRepair) && !releasestate.HasFailed(lastRepair)
	switch {
	case p.Again != nil, p.Failed && releasestate.HasFailed(lastRepair):
		return Installs, Asked
	case mayRepair && lacksEntry(p.r, m.Machine): // only the deploy script can install a new secret
		return Installs, ReplacedEntry
	case mayRepair && m.Has.CheckStopped:
		return RenewsCheck, CheckStopped
	case p.Kept[m.Has.Number] && installed.HasCheck() && m.Report.SupportsRings: // an older agent does not track who wrote a check
		return RenewsCheck, OtherAuthor
	}

	return Unchanged, ""
}
