package planner

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/release/history"
)

// SyncPlan has the decisions for all machines of a request, grouped into batches.
type SyncPlan struct {
	Cancellations  []Cancellation
	Deliveries     []*Delivery
	Machines       []MachineState  // the machines of the release that the request is for
	MissedMachines []MissedMachine // the machines that cannot get their orders
	NoGoodVersion  bool            // some machines are concerned, and there is no version that they could get
}

// Cancellation is a Decision with the action ActionCancelOrder.
type Cancellation struct {
	Decision
	Machine *history.Machine
}

// batchKind distinguishes the batches that a sync can send for one version. They are submitted in this order.
type batchKind int

const (
	catchUpBatch batchKind = iota
	roundBatch             // further orders in the batch that tries the version
	repairBatch
	checkBatch
	batchKinds
)

type batchKey struct {
	version *history.Revision
	kind    batchKind
}

func (d Decision) batchKey() batchKey {
	switch {
	case d.Action == ActionRenewCheck:
		return batchKey{d.Version, checkBatch}
	case d.Reason == Asked, d.Reason == ReplacedEntry:
		return batchKey{d.Version, repairBatch}
	case d.Version.State == history.Unproven:
		return batchKey{d.Version, roundBatch}
	}
	return batchKey{d.Version, catchUpBatch}
}

// PlanSync plans a sync of all the request's machines. If it returns an error, the plan still holds the part that can be
// done.
func (p *Planner) PlanSync() (plan SyncPlan, _ error) {
	r := p.release
	batches := map[batchKey][]*history.Machine{}
	leaving := map[int64][]*history.Machine{}
	for _, m := range history.Filter(r.TeamMachines, p.AppliesTo) {
		for _, d := range p.Decide(m) {
			switch {
			case d.Action == ActionSkip:
				plan.addMissed(m, fault.New(fault.Refused, "label_disputed", "nothing was changed because %s", d.Reason).
					WithSteps(remedy.Fix(phrase.GitPullHint), remedy.Inspect("if they still differ", "overview")))
			case d.Action == ActionCancelOrder:
				plan.Cancellations = append(plan.Cancellations, Cancellation{d, m})
			case d.Action == ActionLeave:
				number := m.InstalledVersion(r.Name).Number
				leaving[number] = append(leaving[number], m)
			case d.batchKey().kind == repairBatch && p.EntryMovesByMachine[m.ID].lacksNewEntry():
				// It has no current file, and a repair could send it an obsolete one.
				plan.addMissed(m, errNoCurrentEntry(r, m.DisplayName()))
			default:
				batches[d.batchKey()] = append(batches[d.batchKey()], m)
			}
		}
	}

	if err := r.CheckNoBlockingGap(); err != nil || r.LatestVersionChange() == nil {
		return plan, err
	}
	if !r.Exists() {
		return planRemoval(r, p.SyncRequest, r.Rights.Now)
	}

	machines, err := MachineStates(r)
	if err != nil {
		return plan, err
	}

	plan.Machines = slices.DeleteFunc(machines, func(m MachineState) bool { return !p.AppliesTo(m.Machine) })
	for _, m := range plan.Machines {
		if p.wouldDowngrade(m) {
			plan.addMissed(m.Machine, errDowngrade(r, m))
		}
	}

	hasTarget := func(m MachineState) bool { return m.Target != nil }
	plan.NoGoodVersion = len(plan.Machines) > 0 && len(batches) == 0 && !slices.ContainsFunc(plan.Machines, hasTarget)

	// An order to leave the release carries the number of the installed version, not a new one, so that the machine can
	// accept that version again if it rejoins.
	for _, number := range slices.Sorted(maps.Keys(leaving)) {
		plan.Deliveries = append(plan.Deliveries,
			newCheckOrLeaveDelivery(wire.ReleaseMark{Name: r.Name, Number: number}, "", "true", leaving[number], r.Rights.Now))
	}

	err = p.addDeliveries(&plan, batches)
	return plan, err
}

func (plan *SyncPlan) addMissed(m *history.Machine, why error) {
	plan.MissedMachines = append(plan.MissedMachines, MissedMachine{m.DisplayName(), ErrorDetailOf(why), wire.NewMachineRef(m.ID, m.Name)})
}

// replacedOrdersWindow returns the window of the orders for v that are being replaced, so that the new orders keep it. The
// --window of a rollback or a retry is stored only in its orders, not in the version.
func replacedOrdersWindow(v *history.Revision, machines []*history.Machine) (window wire.DailyWindow) {
	for _, m := range machines {
		o := m.LatestOrderFor(v)
		isReplaced := releasestate.IsOrderOpen(o) || releasestate.WasCancelledAsOutdated(o)
		if isReplaced && o.ReleaseBasis != nil && o.ReleaseBasis.WindowLabelValue == "" {
			window = cmp.Or(window, o.Window)
		}
	}
	return window
}

// addDeliveries adds a delivery to the plan for each batch, skipping versions that cannot be installed, such as held ones.
// If machines need such a version, it returns the error for the latest one.
func (p *Planner) addDeliveries(plan *SyncPlan, batches map[batchKey][]*history.Machine) (err error) {
	targets := map[*history.Revision]bool{}
	for _, m := range plan.Machines {
		targets[cmp.Or(m.Target, m.LatestSelecting)] = true
	}

	for _, v := range slices.Backward(p.assignableVersions) {
		unusable := cmp.Or(p.release.CheckNotHeldOrUndecided(v), p.release.CheckNoLaterGap(v))
		if len(batches[batchKey{v, catchUpBatch}])+len(batches[batchKey{v, repairBatch}]) > 0 {
			unusable = checkInstallable(p.release, v)
		}

		for kind := range batchKinds {
			group := batches[batchKey{v, kind}]
			if len(group) > 0 || targets[v] {
				if unusable != nil {
					err = unusable
				}
			}

			if len(group) > 0 && unusable == nil {
				d := batchKey{v, kind}.delivery(group, p.release.Rights.Now)
				d.OrderBody.Work.Window = cmp.Or(d.OrderBody.Work.Window, replacedOrdersWindow(v, group))
				d.SendEachToUnjoined = p.SendEachToUnjoined
				d.TypedSelection = v.UserSelection() // Decide gives a frozen machine only its hotfix
				d.reinstallSelection = p.ReinstallSelection
				d.predecessorRanVersion = map[string]bool{}
				for _, m := range group {
					d.predecessorRanVersion[m.ID] = kind == catchUpBatch && p.replacesMachineThatRan(m, v)
				}
				plan.Deliveries = append(plan.Deliveries, d)
			}
		}
	}

	return err
}

func (key batchKey) delivery(machines []*history.Machine, now time.Time) *Delivery {
	v := key.version
	switch key.kind {
	case roundBatch:
		return newDeliveryInBatch(v, machines, v.Batch, now)
	case checkBatch:
		return newCheckOrLeaveDelivery(v.Mark(), v.AuthorKey(), "false", machines, now)
	}

	d := newCatchUpDelivery(v, machines, now)
	d.dropPacingIfNoneJoined()
	if key.kind == repairBatch {
		d.IsReinstall = true
		d.OrderBody.Env = map[string]wire.Exact{wire.ReinstallEnvVar: "1"}
		maps.Copy(d.OrderBody.Env, v.OpenedBody.Env)
	}

	return d
}

// WindowFlagAppliesTo reports whether the --window of a sync applies to one of its batches. The flag is used only with --again,
// and then applies to every batch, with one exception. If the sync also repairs machines, orders that continue the
// rollout of an unproven version keep their own window, because the user chose --window for the repair.
func (plan SyncPlan) WindowFlagAppliesTo(d *Delivery) bool {
	repairs := slices.ContainsFunc(plan.Deliveries, func(d *Delivery) bool { return d.IsReinstall })
	continuesRollout := repairs && d.ExistingBatch != nil
	return d.reinstallSelection != nil && !continuesRollout
}

// WindowConfirmWarnings returns the Preview.ConfirmWarnings that the request's --window would cause, so that a command can
// ask the user before it stores anything.
func (p *Planner) WindowConfirmWarnings() []string {
	var preview Preview
	plan, _ := p.PlanSync() // the real plan reports all errors
	for _, d := range plan.Deliveries {
		if plan.WindowFlagAppliesTo(d) {
			d.ApplyWindowOrExplain(p.release, p.ReinstallTiming)
			preview.AddOverrideWarnings(p.release, d)
		}
	}
	return preview.ConfirmWarnings
}

// CompletePreview completes the preview of a sync. It adds the machines that get no order, with the reason, and names the
// new per-machine file of each machine that has moved.
func (p *Planner) CompletePreview(preview *Preview, plan SyncPlan) {
	for _, v := range findUnsentRevisions(p.release, plan.Machines) {
		if v.RepeatArgs != nil {
			preview.Hints = append(preview.Hints,
				remedy.Fix("no machine has an order for "+p.release.Name+"="+v.Version+"; to repeat the command", v.RepeatArgs...))
		}
	}

	for _, a := range findAmbiguities(p.release) {
		if slices.ContainsFunc(a.clash.AffectedMachines, p.AppliesTo) {
			preview.Hints = append(preview.Hints, remedy.Inspect(a.Description+"; to settle it, see", "release", "ls", p.release.Name))
		}
	}

	listed := map[string]bool{}
	for i, o := range preview.Outcomes {
		listed[o.MachineID] = true
		if name := p.EntryMovesByMachine[o.MachineID].NewEntry.Name; name != "" && o.Action == ActionInstall {
			preview.Outcomes[i].Reason = strings.TrimSuffix("with the per-machine file "+name+", "+o.Reason, ", ")
		}
	}

	for _, m := range plan.Machines {
		if !listed[m.ID] {
			preview.AddOutcome(m.Machine, Outcome{Effect: cmp.Or(p.whySkipped(m), preview.unchangedEffect(m.Machine))})
		}
	}
}

// whySkipped explains why a machine gets no order. It returns the zero value if the machine needs none.
func (p *Planner) whySkipped(m MachineState) Effect {
	switch {
	case len(p.missingOrders(m)) > 0:
		return Effect{Action: ActionSkip, Reason: "an error prevents creating its order"}
	case m.HasUnknownVersions():
		return Effect{Action: ActionSkip, Reason: awaitsFirstCheckIn}
	case p.wouldDowngrade(m):
		return Effect{Action: ActionSkip, Reason: "ran a later version under its former ID"}
	case p.EntryMovesByMachine[m.ID].FormerEntryInstalled:
		return Effect{Action: ActionSkip, Reason: "still has the per-machine file " + p.EntryMovesByMachine[m.ID].FormerNameOrLabel}
	case m.DisplayState() == releasestate.Frozen:
		return SkippedAsFrozenEffect(m.Machine, p.release.Name)
	case len(p.withRetryFailed().missingOrders(m)) > 0:
		return Effect{Action: ActionSkip, Reason: "its order failed and is retried only by fleet release sync --failed"}
	}

	return Effect{}
}

func (p *Planner) withRetryFailed() *Planner {
	other := *p
	other.RetryFailed = true
	return &other
}

// MissedMachine is a machine that needed an order but did not get one, with the reason.
type MissedMachine struct {
	Machine string           `json:"machine"` // the machine's name, or its ID
	Error   wire.ErrorDetail `json:"error"`   // why the machine got no order
	wire.MachineRef
}

// ErrorDetailOf converts an error to the form used in JSON output.
func ErrorDetailOf(err error) wire.ErrorDetail {
	f := fault.Of(err)
	return wire.ErrorDetail{Code: f.Code, Message: f.Msg, Hint: f.Hint}
}

// planRemoval is Planner.PlanSync for a release that was removed.
func planRemoval(r *history.Release, opts SyncRequest, now time.Time) (plan SyncPlan, _ error) {
	v := r.LatestVersionChange()
	machines := history.Filter(MachinesNeedingRemoval(r, v), func(m *history.Machine) bool {
		if !opts.AppliesTo(m) {
			return false
		}
		return opts.RetryFailed || !releasestate.NeedsManualRetry(m.LatestOrderFor(v))
	})
	if len(machines) == 0 {
		return plan, nil
	}

	if err := v.UnreadableOrAuthorErr(); err != nil {
		return plan, fault.Of(err).WithSteps(remedy.Remove("to remove it yourself, with all its versions, files and secrets", "release", "rm", v.Release).
			Destroying("the release and its health check on all machines"))
	}

	plan.Deliveries = []*Delivery{newCatchUpDelivery(v, machines, now)}
	return plan, nil
}
