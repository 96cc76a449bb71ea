package planner

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
)

// RetryOptions says what a retry repeats, and when.
type RetryOptions struct {
	AddNewMachines     bool // also order the selected machines that are not in the batch
	SendEachToUnjoined bool
	Timing             *orderspec.TimingFlags
}

// PlanRetry returns the orders for retrying a release's batch. "repeats" has an element for each machine in the batch,
// by ID, which says whether the user wants its order retried.
func PlanRetry(r *history.Release, live *wire.Batch, repeats map[string]bool, opts RetryOptions, now time.Time) (*Delivery, error) {
	mark := *live.About.Release
	if mark.IsRemoval() {
		return nil, fault.Usagef("cannot retry a batch that removes release %s", mark.Name).
			WithSteps(remedy.Fix("to repeat that", "release", "sync", "--failed"))
	}
	if live.About.RepeatsVersion() {
		return nil, fault.Usagef("cannot retry this batch: it reapplies version %s to machines that already have it", mark).
			WithSteps(remedy.Fix("to retry the failed orders", "release", "sync", mark.Name, "--failed"))
	}

	if err := r.CheckExists(); err != nil {
		return nil, err
	}
	if err := r.CheckNoBlockingGap(); err != nil {
		return nil, err
	}

	s, err := MachineStates(r)
	if err != nil {
		return nil, err
	}

	v := history.Find(r.Revisions, func(v *history.Revision) bool { return v.Mark() == mark && strings.HasPrefix(live.ID, v.BatchID()) })
	concerns := func(m MachineState) bool { return m.LatestSelecting == v || m.Target == v }
	isSuperseded := func() bool {
		return v != r.LatestVersionChange() && !slices.ContainsFunc(s, concerns) && !slices.Contains(r.VersionsInForce(), v)
	}
	if v == nil || isSuperseded() {
		return nil, fault.New(fault.Refused, wire.OrderReplaced, "this batch's version was superseded by %s", r.LatestMark()).
			WithSteps(remedy.Fix("", "release", "sync", "--failed", r.Name))
	}

	if err := cmp.Or(r.CheckNotHeld(v), r.CheckNoLaterGap(v)); err != nil {
		return nil, err
	}

	machines := history.Filter(r.MachinesLacking(v, r.TeamMachines), func(m *history.Machine) bool {
		repeat, inBatch := repeats[m.ID]
		isAdded := !inBatch && opts.AddNewMachines
		isWanted := repeat || isAdded
		return isWanted && v.Selects(m)
	})

	d := newDeliveryInBatch(v, machines, live, now)
	if len(machines) == 0 {
		return d, nil
	}

	d.SendEachToUnjoined = opts.SendEachToUnjoined
	d.WindowChosen = opts.Timing.DailyWindowSet
	d.ExpiryChosen = opts.Timing.ExpiresSet
	return d, opts.Timing.ParseInto(&d.OrderBody.Work, now)
}
