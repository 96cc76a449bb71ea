package release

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
)

// syncPlan has the batches that a release needs.
type syncPlan struct {
	deliveries []*delivery
	concerned  []machineState // the machines of the release that the Sync is for
	missed     []Miss         // the machines that cannot install a version again
	noGood     bool           // some machines are concerned, and there is no version that they could get
}

// planSync decides which machines get which version. With an error, the plan has the batches that can still be sent.
func (r *Release) planSync(opts Sync, now time.Time) (plan syncPlan, _ error) {
	if err := r.checkComplete(); err != nil || r.latest() == nil {
		return plan, err
	}
	if !r.exists() {
		return r.planRemoval(opts, now)
	}
	machines, err := r.survey()
	if err != nil {
		return plan, err
	}
	plan.concerned = slices.DeleteFunc(machines, func(m machineState) bool { return !opts.concerns(m.machine) })
	needs := map[need][]*machine{}
	targets := map[*Revision]bool{}
	for _, m := range plan.concerned {
		targets[cmp.Or(m.target, m.latest)] = true
		for _, n := range r.needsOf(m, opts) {
			if n.kind == needsAgain && !m.report.Rings {
				plan.missed = append(plan.missed, Miss{m.label(), detailOf(tooold.Agent(m.label(), "for --again")), wire.RefTo(m.ID, m.Name)})
			} else {
				needs[n] = append(needs[n], m.machine)
			}
		}
	}
	for _, v := range slices.Backward(r.candidates()) {
		unusable := cmp.Or(r.checkUsable(v), r.checkAfterGaps(v))
		if unusable == nil && len(needs[need{v, needsVersion}])+len(needs[need{v, needsAgain}]) > 0 {
			unusable = r.checkFiles(v)
		}
		for kind := range needKinds {
			group := needs[need{v, kind}]
			if len(group) > 0 || targets[v] {
				err = cmp.Or(unusable, err)
			}
			if len(group) > 0 && unusable == nil {
				d := need{v, kind}.delivery(group, now)
				d.withEach = opts.WithEach
				d.typed = v.typedSelection() // needsOf gives a frozen machine only its hotfix
				plan.deliveries = append(plan.deliveries, d)
			}
		}
	}
	hasTarget := func(m machineState) bool { return m.target != nil }
	plan.noGood = len(plan.concerned) > 0 && len(needs) == 0 && !slices.ContainsFunc(plan.concerned, hasTarget)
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
	version *Revision
	kind    needKind
}

// needsOf returns the orders that a machine lacks.
func (r *Release) needsOf(m machineState, opts Sync) (needs []need) {
	if m.Lacks && opts.mayOrder(m) {
		needs = append(needs, need{m.target, needsVersion})
	}
	if v := cmp.Or(m.installed(), r.keptUntilWindow(m, opts)); v != nil {
		if kind, needed := r.decideRepair(m, v, opts); needed {
			needs = append(needs, need{v, kind})
		}
	}
	// The plane does not say why an order was cancelled, so only the command that ends a freeze renews such an order.
	missedByFreeze := opts.endsFreeze(m.machine, r.Name) && m.lacksTriedVersion()
	if (m.Renew || missedByFreeze) && m.latest.batch != nil {
		needs = append(needs, need{m.latest, needsRound})
	}
	for _, v := range opts.hotfixes[m.machine] {
		if isGood(v) {
			needs = append(needs, need{v, needsVersion})
		} else if v.batch != nil {
			needs = append(needs, need{v, needsRound})
		}
	}
	return needs
}

// mayOrder is false for a machine that has failed, unless the person asks. Otherwise cron would repeat a failure for ever.
func (s Sync) mayOrder(m machineState) bool {
	return m.State != standing.Failed || s.Failed || s.Again != nil
}

// keptUntilWindow returns the version that a machine keeps while its update waits for a window, so that a repair need not wait
// too. It returns nil if the update does not wait, or if the machine cannot install that version again.
func (r *Release) keptUntilWindow(m machineState, opts Sync) *Revision {
	isBehind := m.target != nil && m.target.body != nil && m.has.Number < m.target.Mark().Number
	if !isBehind || !m.report.Rings {
		return nil
	}
	hasWindow := m.Labels[standing.WindowLabel] != "" || !m.target.body.Work.Window.IsZero()
	if !hasWindow || opts.Window.DailySet { // with --window, the repair would start no earlier than the update
		return nil
	}
	v := r.goodVersionOn(m.machine)
	if v == nil || v.body == nil || !v.selects(m.machine) { // the version of a former ring must not get the new ring's secret
		return nil
	}
	if cmp.Or(r.checkUsable(v), r.checkAfterGaps(v), r.checkFiles(v)) != nil {
		return nil
	}
	return v
}

// decideRepair says which order a machine needs for the version that it already has.
func (r *Release) decideRepair(m machineState, installed *Revision, opts Sync) (kind needKind, needed bool) {
	lastRepair := m.repeatOf(r.Name)
	mayRepair := opts.mayOrder(m) && !standing.IsOpen(lastRepair)
	switch {
	case opts.Again != nil:
		return needsAgain, true
	case opts.Failed && standing.HasFailed(lastRepair):
		return needsAgain, true
	case mayRepair && r.lacksEntry(m.machine): // only the deploy script can install a new secret
		return needsAgain, true
	case mayRepair && m.has.CheckStopped:
		return needsCheck, true
	case opts.kept[m.has.Number]: // the check would stop with its former author, unless the agent is too old to know authors
		return needsCheck, installed.hasCheck() && m.report.Rings
	}
	return 0, false
}

func (v *Revision) hasCheck() bool {
	return v.body != nil && v.body.Work.Phases != nil && v.body.Work.Phases.Verify != nil
}

func (n need) delivery(machines []*machine, now time.Time) *delivery {
	v := n.version
	switch n.kind {
	case needsRound:
		return newRound(v, machines, v.batch, now)
	case needsCheck:
		return newNotice(v.Mark(), v.author(), "false", machines, now)
	}
	d := newCatchUp(v, machines, now)
	d.suitNewcomers()
	if n.kind == needsAgain {
		d.repeats = true
		d.body.Env = map[string]wire.Exact{wire.AgainVariable: "1"}
		maps.Copy(d.body.Env, v.body.Env)
	}
	return d
}

// planRemoval is planSync for a release that was removed.
func (r *Release) planRemoval(opts Sync, now time.Time) (plan syncPlan, _ error) {
	v := r.latest()
	machines := keep(r.stillToRemoveFrom(v), func(m *machine) bool {
		return opts.concerns(m) && (opts.Failed || !standing.HasFailed(m.orderFor(v)))
	})
	if len(machines) == 0 {
		return plan, nil
	}
	if err := v.checkPublisher(); err != nil {
		return plan, fault.Of(err).WithSteps(remedy.Remove("to remove it yourself, with all its versions, files and secrets", "release", "rm", v.Release).
			Destroying("the release, with its health check on all machines"))
	}
	plan.deliveries = []*delivery{newCatchUp(v, machines, now)}
	return plan, nil
}
