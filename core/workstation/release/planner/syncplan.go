package planner

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
)

// SyncPlan has the batches that a release needs.
type SyncPlan struct {
	Deliveries []*Delivery
	Concerned  []MachineState // the machines of the release that the Request is for
	Missed     []Miss         // the machines that cannot install a version again
	NoGood     bool           // some machines are concerned, and there is no version that they could get
}

// PlanSync decides which machines get which version. With an error, the plan has the batches that can still be sent.
func PlanSync(r *history.Release, opts Request, now time.Time) (plan SyncPlan, _ error) {
	if err := r.CheckComplete(); err != nil || r.Latest() == nil {
		return plan, err
	}
	if !r.Exists() {
		return planRemoval(r, opts, now)
	}
	machines, err := Survey(r)
	if err != nil {
		return plan, err
	}
	plan.Concerned = slices.DeleteFunc(machines, func(m MachineState) bool { return !opts.Concerns(m.Machine) })
	needs := map[need][]*history.Machine{}
	targets := map[*history.Revision]bool{}
	for _, m := range plan.Concerned {
		targets[cmp.Or(m.Target, m.Latest)] = true
		for _, n := range NeedsOf(r, m, opts) {
			if n.kind == needsAgain && !m.Report.Rings {
				plan.Missed = append(plan.Missed, Miss{m.DisplayName(), DetailOf(tooold.Agent(m.DisplayName(), "for --again")), wire.RefTo(m.ID, m.Name)})
			} else {
				needs[n] = append(needs[n], m.Machine)
			}
		}
	}
	for _, v := range slices.Backward(r.Candidates()) {
		unusable := cmp.Or(r.CheckUsable(v), r.CheckAfterGaps(v))
		if unusable == nil && len(needs[need{v, needsVersion}])+len(needs[need{v, needsAgain}]) > 0 {
			unusable = r.CheckFiles(v)
		}
		for kind := range needKinds {
			group := needs[need{v, kind}]
			if len(group) > 0 || targets[v] {
				err = cmp.Or(unusable, err)
			}
			if len(group) > 0 && unusable == nil {
				d := need{v, kind}.delivery(group, now)
				d.WithEach = opts.WithEach
				d.Typed = v.TypedSelection() // NeedsOf gives a frozen machine only its hotfix
				plan.Deliveries = append(plan.Deliveries, d)
			}
		}
	}
	hasTarget := func(m MachineState) bool { return m.Target != nil }
	plan.NoGood = len(plan.Concerned) > 0 && len(needs) == 0 && !slices.ContainsFunc(plan.Concerned, hasTarget)
	return plan, err
}

type needKind int

const (
	needsVersion needKind = iota // the machine lacks its good version
	needsRound                   // its order for a version that is being tried has expired
	needsAgain                   // it installs its version once more
	needsCheck                   // its check gets the version's present author
	needKinds
)

// need is one order that a machine lacks.
type need struct {
	version *history.Revision
	kind    needKind
}

// NeedsOf returns the orders that a machine lacks.
func NeedsOf(r *history.Release, m MachineState, opts Request) (needs []need) {
	if m.Lacks && opts.mayOrder(m) {
		needs = append(needs, need{m.Target, needsVersion})
	}
	if v := cmp.Or(m.current(), keptUntilWindow(r, m, opts)); v != nil {
		if kind, needed := decideRepair(r, m, v, opts); needed {
			needs = append(needs, need{v, kind})
		}
	}
	// The plane does not say why an order was cancelled, so only the command that ends a freeze renews such an order.
	missedByFreeze := opts.endsFreeze(m.Machine, r.Name) && m.lacksTriedVersion()
	if (m.Renew || missedByFreeze) && m.Latest.Batch != nil {
		needs = append(needs, need{m.Latest, needsRound})
	}
	for _, v := range opts.Hotfixes[m.Machine] {
		if history.IsGood(v) {
			needs = append(needs, need{v, needsVersion})
		} else if v.Batch != nil {
			needs = append(needs, need{v, needsRound})
		}
	}
	return needs
}

// mayOrder is false for a machine that has failed, unless the person asks. Otherwise cron would repeat a failure for ever.
func (s Request) mayOrder(m MachineState) bool {
	return m.State != standing.Failed || s.Failed || s.Again != nil
}

// keptUntilWindow returns the version that a machine keeps while its update waits for a window, so that a repair need not wait
// too. It returns nil if the update does not wait, or if the machine cannot install that version again.
func keptUntilWindow(r *history.Release, m MachineState, opts Request) *history.Revision {
	isBehind := m.Target != nil && m.Target.Content != nil && m.Has.Number < m.Target.Mark().Number
	if !isBehind || !m.Report.Rings {
		return nil
	}
	hasWindow := m.Labels[standing.WindowLabel] != "" || !m.Target.Content.Work.Window.IsZero()
	if !hasWindow || opts.Window.DailySet { // with --window, the repair would start no earlier than the update
		return nil
	}
	v := r.GoodVersionOn(m.Machine)
	if v == nil || v.Content == nil || !v.Selects(m.Machine) { // the version of a former ring must not get the new ring's secret
		return nil
	}
	if cmp.Or(r.CheckUsable(v), r.CheckAfterGaps(v), r.CheckFiles(v)) != nil {
		return nil
	}
	return v
}

// decideRepair says which order a machine needs for the version that it already has.
func decideRepair(r *history.Release, m MachineState, installed *history.Revision, opts Request) (kind needKind, needed bool) {
	lastRepair := m.RepeatOf(r.Name)
	mayRepair := opts.mayOrder(m) && !standing.IsOpen(lastRepair)
	switch {
	case opts.Again != nil:
		return needsAgain, true
	case opts.Failed && standing.HasFailed(lastRepair):
		return needsAgain, true
	case mayRepair && lacksEntry(r, m.Machine): // only the deploy script can install a new secret
		return needsAgain, true
	case mayRepair && m.Has.CheckStopped:
		return needsCheck, true
	case opts.Kept[m.Has.Number]: // the check would stop with its former author, unless the agent is too old to know authors
		return needsCheck, installed.HasCheck() && m.Report.Rings
	}
	return 0, false
}

func (n need) delivery(machines []*history.Machine, now time.Time) *Delivery {
	v := n.version
	switch n.kind {
	case needsRound:
		return newRound(v, machines, v.Batch, now)
	case needsCheck:
		return NewNotice(v.Mark(), v.AuthorKey(), "false", machines, now)
	}
	d := newCatchUp(v, machines, now)
	d.suitNewcomers()
	if n.kind == needsAgain {
		d.Repeats = true
		d.Content.Env = map[string]wire.Exact{wire.AgainVariable: "1"}
		maps.Copy(d.Content.Env, v.Content.Env)
	}
	return d
}

// planRemoval is PlanSync for a release that was removed.
func planRemoval(r *history.Release, opts Request, now time.Time) (plan SyncPlan, _ error) {
	v := r.Latest()
	machines := history.Filter(StillToRemoveFrom(r, v), func(m *history.Machine) bool {
		return opts.Concerns(m) && (opts.Failed || !standing.HasFailed(m.OrderFor(v)))
	})
	if len(machines) == 0 {
		return plan, nil
	}
	if err := v.CheckPublisher(); err != nil {
		return plan, fault.Of(err).WithSteps(remedy.Remove("to remove it yourself, with all its versions, files and secrets", "release", "rm", v.Release).
			Destroying("the release, with its health check on all machines"))
	}
	plan.Deliveries = []*Delivery{newCatchUp(v, machines, now)}
	return plan, nil
}

// Request is what a person asks of a sync. With the zero value, the stored facts alone decide.
type Request struct {
	Failed   bool // repeat orders that have failed
	WithEach bool
	Only     map[string]bool // the IDs of the machines; nil for all
	// Again, unless it is nil, selects machines that install their version once more.
	Again  *history.Selection
	Window orderspec.Window // only its Daily counts, and only with Again
	// Relabel is the command's change of labels for the machines in Only, or nil. A dry run assumes it.
	Relabel *wire.LabelRequest
	// EarlierLabels has the signed labels before that change, by machine ID.
	EarlierLabels map[string]map[string]string

	Kept map[int64]bool // the numbers of the versions that have just got a new author
	// Hotfixes has the versions whose waiting orders this sync replaces, although their machines are frozen.
	Hotfixes map[*history.Machine][]*history.Revision
}

// Concerns reports whether the request is for a machine.
func (s Request) Concerns(m *history.Machine) bool { return s.Only == nil || s.Only[m.ID] }

// Miss is a machine that has got no order.
type Miss struct {
	Machine string           `json:"machine"`
	Error   wire.ErrorDetail `json:"error"`
	wire.MachineRef
}

// DetailOf returns an error in the form that JSON documents have.
func DetailOf(err error) wire.ErrorDetail {
	f := fault.Of(err)
	return wire.ErrorDetail{Code: f.Code, Message: f.Msg, Hint: f.Hint}
}
