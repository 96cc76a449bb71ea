package order

import (
	"cmp"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// MachineHoldReason returns the reason that the machine last gave for starting no orders (Claim.HoldReason). It is stored
// in the Extra of the oldest waiting order, so that it disappears with the orders that it explains.
func MachineHoldReason(queue []QueueEntry) string {
	for i := range queue {
		if e := &queue[i]; !e.Claimed && e.Extra.MachineHoldsReason != "" {
			return e.Extra.MachineHoldsReason
		}
	}
	return ""
}

// RecordClaimInQueue copies what a claim says about the machine into the Extra of its waiting orders: why it starts no orders,
// whether its sessions block one, and its local time. It returns the entries that changed, which the store must write.
func RecordClaimInQueue(queue []QueueEntry, c Claim, now time.Time) (changed []QueueEntry) {
	before := make([]Window, len(queue))
	for i := range queue {
		if e := &queue[i]; !e.Claimed {
			before[i] = e.Extra.Window
			e.Extra.Window = e.Extra.Window.withShiftFromClaim(c)
		}
	}

	holdLaterFirstInstalls(queue, now) // a window may have moved
	holds := c.HoldReason
	held := indexHeldBySessions(queue, c, now)
	for i := range queue {
		e := &queue[i]
		if e.Claimed {
			continue
		}
		if e.Extra.Window.ShiftKnown && !now.Before(e.RetryAt) { // until RetryAt, the reason in the machine's report stands
			e.Extra.Window = e.Extra.Window.withMissRecorded(i == held || blockedOnlyByMachine(queue, e, c, now), now)
		}

		if e.Extra.MachineHoldsReason != holds || e.Extra.Window != before[i] || e.Extra.AwaitsIdle != (i == held) {
			e.Extra.AwaitsIdle = i == held
			e.Extra.MachineHoldsReason = holds
			changed = append(changed, *e)
		}
		holds = ""
	}

	return changed
}

// blockedOnlyByMachine reports whether only a blocker or a running order keeps an order from starting. Waiting for the batch or
// for an earlier release is part of the plan, and does not count.
func blockedOnlyByMachine(queue []QueueEntry, own *QueueEntry, c Claim, now time.Time) bool {
	if own.HoldReason != "" || own.isNotYetEligible(now) {
		return false
	}
	i := slices.IndexFunc(queue, func(e QueueEntry) bool { return e.Claimed && e.mustEndBefore(own, now) })
	if i >= 0 {
		return queue[i].Extra.Release == nil
	}
	return c.HoldReasonBlocks(own)
}

// indexHeldBySessions returns the index of the order that would start if the machine had no sessions, or -1.
func indexHeldBySessions(queue []QueueEntry, c Claim, now time.Time) int {
	if c.MachineIdle {
		return -1
	}
	c.MachineIdle = true
	if i := NextToDeliver(queue, c, now); i >= 0 && queue[i].RunsAlone && !queue[i].Extra.Repair {
		return i
	}
	return -1
}

// waitsForOtherOrder reports whether another order of the machine must end before this one can start.
func waitsForOtherOrder(queue []QueueEntry, own *QueueEntry, now time.Time) bool {
	for i := range queue {
		if queue[i].mustEndBefore(own, now) {
			return true
		}
	}
	return false
}

// waitsForPausedBatch reports whether the order is behind one whose batch is paused. That wait can last as long as some other
// machine stays silent.
func waitsForPausedBatch(queue []QueueEntry, own *QueueEntry, now time.Time) bool {
	for i := range queue {
		if e := &queue[i]; !e.Claimed && e.HoldReason == wire.OrderWaitsBatchPaused && e.mustEndBefore(own, now) {
			return true
		}
	}
	return false
}

// mustEndBefore reports whether e must end before another order of the same machine can start.
func (e *QueueEntry) mustEndBefore(own *QueueEntry, now time.Time) bool {
	if own.Extra.Repair || e.Extra.OpensRelay || e.OrderNumber == own.OrderNumber {
		return false
	}
	isUpdateAwaitingIdle := !e.Claimed && e.Extra.Kind == wire.KindUpdate && e.Extra.AwaitsIdle
	if isUpdateAwaitingIdle && own.mayOvertakeUpdate() {
		return false // see occupancy.blockLaterOrders
	}

	eitherIsExclusive := e.runsExclusively() || own.runsExclusively()
	if e.Claimed && eitherIsExclusive {
		return true
	}

	sharesWorkspace := own.WorkspaceDigest != Digest{} && e.WorkspaceDigest == own.WorkspaceDigest
	isSequential := own.Extra.RunsInTurn || sharesWorkspace
	isAhead := e.Claimed || e.queuePosition() < own.queuePosition()
	return isSequential && isAhead && e.holdsQueuePosition(now)
}

func (e *QueueEntry) queuePosition() uint64 { return cmp.Or(e.PositionOverride, e.OrderNumber) }

// SetWaitReasons sets o.WaitReasons for a waiting order in this queue.
func (o *Order) SetWaitReasons(queue []QueueEntry, now time.Time) {
	o.WaitReasons = nil
	i := slices.IndexFunc(queue, func(e QueueEntry) bool { return e.OrderNumber == o.SeqNumber })
	if i < 0 {
		return
	}

	e := &queue[i]
	if holds := MachineHoldReason(queue); reasonBlocksOrder(holds, e.Extra) {
		o.WaitReasons = append(o.WaitReasons, holds)
	}

	if !e.Claimed && now.Before(e.Extra.NotBefore) {
		o.WaitReasons = append(o.WaitReasons, wire.OrderNotBefore)
	} else if e.isBeforeStartTime(now) && !e.Extra.Window.isOpeningUnknown() {
		o.WaitReasons = append(o.WaitReasons, wire.OrderOutsideWindow)
	}

	if e.isBeforeStartTime(now) && e.Extra.Window.wasMissed(now) {
		o.WaitReasons = append(o.WaitReasons, wire.OrderWindowMissed)
	}
	if e.HeldForRollback {
		o.WaitReasons = append(o.WaitReasons, wire.OrderWaitsRollback)
	}
	if e.BasisConflicts {
		o.WaitReasons = append(o.WaitReasons, wire.OrderOutdated)
	}

	if e.VersionUnhealthy {
		o.WaitReasons = append(o.WaitReasons, wire.OrderWaitsHealth)
	}
	if e.AwaitsEarlierRelease {
		o.WaitReasons = append(o.WaitReasons, wire.OrderWaitsEarlierRelease)
	}
	if e.HoldReason != "" {
		o.WaitReasons = append(o.WaitReasons, e.HoldReason)
	}

	switch {
	case e.isSuperseded():
	case waitsForPausedBatch(queue, e, now):
		o.WaitReasons = append(o.WaitReasons, wire.OrderWaitsEarlierPaused)
	case waitsForOtherOrder(queue, e, now):
		o.WaitReasons = append(o.WaitReasons, wire.OrderWaitsTurn)
	case e.Extra.AwaitsIdle:
		o.WaitReasons = append(o.WaitReasons, wire.CodeBusy)
	}
}

// machineWaitReasons returns why the machine cannot start the order now.
func (o *Order) machineWaitReasons(m *wire.Machine, now time.Time) (codes []string) {
	add := func(code string) {
		if code != "" && !slices.Contains(codes, code) {
			codes = append(codes, code)
		}
	}

	if m != nil {
		switch {
		case isRebooting(m.Lifecycle, now):
			add(wire.OrderWaitsBoot)
		case m.Lifecycle.State == wire.LifecycleStopped:
			add(wire.LifecycleStopped)
		case m.Presence != wire.Present:
			add(m.Presence)
		}

		if m.CloneSuspected {
			add(wire.OrderWaitsClone)
		}

		for _, b := range m.Readiness.Blockers {
			// Older agents ignore a vendor's blocker, so it is listed only once the machine has given it as the reason
			// in a claim.
			holds := wire.BlocksOrders(b.Code) && !wire.IsVendorBlockerCode(b.Code)
			if holds && b.Severity == wire.SeverityBlock && reasonBlocksOrder(b.Code, o.Extra) {
				add(b.Code)
			}
			if b.Code == wire.CodeClockFarOff && o.Extra.Window.clocksDisagree(m.Facts[wire.FactUTCOffset], now) {
				add(wire.CodeClockSkew)
			}
		}
	}

	add(o.RequeueBlocker)
	for _, code := range o.WaitReasons {
		add(code)
	}

	if m != nil && len(codes) == 0 {
		add(wire.OrderWaitsCheckIn)
	}

	return codes
}

// isRebooting reports whether a machine has stopped for a reboot, and can still be expected back.
func isRebooting(l wire.MachineLifecycle, now time.Time) bool {
	if l.Reason == nil || l.Since == nil {
		return false
	}
	return *l.Reason == wire.ReasonReboot && now.Sub(l.Since.Time) <= ReturnTimeout
}

// HasWaitedTooLong reports whether the order has been waiting, or blocking its machine, for long enough to need attention. IsStuck
// also considers the machine and the reason.
func (o *Order) HasWaitedTooLong(now time.Time) bool {
	if o.State == wire.OrderRunning {
		downloadMissedWindow := o.isDownloading() && o.Extra.Window.isLongClosed(now)
		return o.Code == wire.OrderSurvivors || downloadMissedWindow
	}
	since := Later(o.SubmittedAt, o.Extra.NotBefore)
	isLate := o.Extra.Window.wasMissed(now) || now.Sub(since) >= o.Extra.Window.stuckAfter(since)
	return o.StateAt(now) == wire.OrderWaiting && isLate
}

// IsStuck reports whether the order needs a user's attention: see wire.Overview.StuckOrderMachines. An order that its batch
// holds back is not stuck, whatever else it waits for.
func (o *Order) IsStuck(m *wire.Machine, now time.Time) bool {
	if m.Presence != wire.Present || m.Lifecycle.State == wire.LifecycleStopped || !o.HasWaitedTooLong(now) {
		return false
	}
	if o.State == wire.OrderRunning {
		return true
	}
	planned := []string{wire.OrderWaitsCheckIn, wire.OrderWaitsCanary, wire.OrderWaitsSlot,
		wire.OrderWaitsBatchPaused, wire.OrderWaitsLaterRelease, wire.OrderWaitsEarlierRelease,
		wire.OrderWaitsHealth, wire.OrderOutdated, wire.OrderWaitsRollback}
	return !slices.ContainsFunc(o.machineWaitReasons(m, now), func(code string) bool { return slices.Contains(planned, code) })
}
