package planner

import (
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
)

// Delivery describes the orders to send for one version: which machines get them, when, and in which batch. It is plain
// data.
type Delivery struct {
	Version   *history.Revision
	OrderBody history.Body // a copy of the version's, with the window and the pacing of these orders
	Machines  []*history.Machine
	// At most one of the next two fields is set. If neither is, the orders form the batch that publishes the version.
	IsCatchUp     bool        // they form a batch of their own, whose failure does not count against the version
	ExistingBatch *wire.Batch // they are added to this batch
	// IsReinstall means that the machines already have this version, so the batch's results do not affect its state.
	IsReinstall bool
	// TypedSelection is the selection that the user typed. A machine that it lists by name gets its order even if it is frozen.
	TypedSelection        history.Selection
	reinstallSelection    *history.Selection // see SyncRequest.ReinstallSelection
	predecessorRanVersion map[string]bool    // by ID; see Planner.replacesMachineThatRan

	Options
	FilesFromCommandLine bool // the command line has the files of the version
	UsesJobsOwnFiles     bool // a job cannot read the stored version, so its orders use the job's own files
}

// NewDelivery returns the batch that publishes a version. v.OpenedBody must not be nil.
func NewDelivery(v *history.Revision, machines []*history.Machine) *Delivery {
	return &Delivery{Version: v, OrderBody: *v.OpenedBody, Machines: machines}
}

// RenewExpiry gives the orders a new expiry time, because the published time may have passed. They keep their --window.
func (d *Delivery) RenewExpiry(now time.Time) {
	work := &d.OrderBody.Work
	work.ValidUntil = time.Time{}
	if !work.NotBefore.After(now) {
		work.NotBefore = time.Time{}
	}
	work.Lifetime = history.OrderLifetime
}

// newCatchUpDelivery returns a batch that gives a version to machines that lack it.
func newCatchUpDelivery(v *history.Revision, machines []*history.Machine, now time.Time) *Delivery {
	d := NewDelivery(v, machines)
	d.IsCatchUp = true
	d.RenewExpiry(now)
	return d
}

// newDeliveryInBatch returns orders to add to an existing batch at the plane.
func newDeliveryInBatch(v *history.Revision, machines []*history.Machine, live *wire.Batch, now time.Time) *Delivery {
	d := NewDelivery(v, machines)
	d.ExistingBatch = live
	d.RenewExpiry(now)
	return d
}

// newCheckOrLeaveDelivery returns a batch that installs nothing. Its orders tell machines to restart the health check of
// the version with this mark or, if the mark has no version name, to leave the release.
//
// Every order needs a command, so "command" is a placeholder. A machine runs it when it leaves the release. For a
// health check, it runs only if the plane lied and the machine does not have that version.
func newCheckOrLeaveDelivery(mark wire.ReleaseMark, author, command string, machines []*history.Machine, now time.Time) *Delivery {
	v := &history.Revision{Signer: author,
		OpenedBody: &history.Body{Work: orderspec.Work{Argv: []wire.Exact{wire.Exact(command)}, InTurn: true, Release: &mark}}}
	v.Header = history.Header{Release: mark.Name, Number: mark.Number}
	v.Version = mark.Version
	d := newCatchUpDelivery(v, machines, now)
	d.IsReinstall = true
	return d
}

// dropPacingIfNoneJoined drops the pacing if no machine of the batch has joined yet. Such machines are not in service, so one failure
// need not cancel the other orders.
func (d *Delivery) dropPacingIfNoneJoined() {
	if !slices.ContainsFunc(d.Machines, func(m *history.Machine) bool { return m.Report.Admission == nil }) {
		d.OrderBody.Pacing = wire.Pacing{}
	}
}

// BatchRoundForMachines returns the round in which to add orders for these machines to a batch. "targets" holds the IDs of the
// machines already in it. If the batch is running and all the machines are new to it, they join the current round.
// Otherwise a new round starts.
func BatchRoundForMachines(live *wire.Batch, targets map[string]bool, machines []*history.Machine) int {
	if IsActiveOrPaused(live) && !slices.ContainsFunc(machines, func(m *history.Machine) bool { return targets[m.ID] }) {
		return live.Round
	}
	return live.Round + 1
}

// Action returns what the orders do to their machines.
func (d *Delivery) Action() Action {
	switch {
	case d.Version.IsRemoval():
		return ActionLeave
	case d.IsReinstall && d.OrderBody.Env[wire.ReinstallEnvVar] == "":
		return ActionRenewCheck
	}
	return ActionInstall
}

// IsActiveOrPaused reports whether a batch can still hand out orders.
func IsActiveOrPaused(live *wire.Batch) bool {
	return live.State == wire.BatchActive || live.State == wire.BatchPaused
}

// Options holds the command-line flags that affect the orders, but are not stored in the version.
type Options struct {
	ExpiryChosen, WindowChosen, SendEachToUnjoined bool // see batch.Job
}

// ApplyTimingAndOptions gives the orders the selection, the times and the options of a command line.
func (d *Delivery) ApplyTimingAndOptions(draft Publication, typed orderspec.Work) {
	d.OrderBody.Work.NotBefore = typed.NotBefore
	d.OrderBody.Work.ValidUntil = typed.ValidUntil
	d.OrderBody.Work.Lifetime = typed.Lifetime
	d.Options = draft.Options
	d.TypedSelection = draft.Machines
}

// RingForPlane returns the description of the version's ring that the plane needs for its releases page.
func (d *Delivery) RingForPlane() *wire.ReleaseRing {
	v := d.Version
	ring := &wire.ReleaseRing{OthersKeepEarlier: v.UsesRings && !v.KeepsOnlySelected, RepeatsVersion: d.IsReinstall}
	if v.PromotesNumber != 0 {
		ring.PromotionNumber = v.Number
	}
	for _, part := range d.OrderBody.Machines.Alternatives() {
		ring.Scopes = append(ring.Scopes, wire.ReleaseScope{LabelSelector: part.LabelSelector, Names: part.Names, Except: part.Except})
	}
	return ring
}
