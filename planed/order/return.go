package order

import (
	"cmp"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
)

const (
	// ReturnTimeout is how long after the end of an order the plane waits for the machine before it counts as silent.
	ReturnTimeout = 10 * time.Minute
	// shutdownCancelledAfter is how long after announcing a shutdown a machine can keep checking in from the same boot, before
	// the plane assumes that the shutdown was cancelled. An agent announces only shutdowns that are at most 15 minutes
	// away.
	shutdownCancelledAfter = 20 * time.Minute
	// maxShutdownDuration is how long a shutdown may take to stop the agent. If the agent stops later than that, the canary's
	// order is not considered the cause.
	maxShutdownDuration = time.Minute
)

// CanaryUptime returns how long a canary must stay up after its order ends, before its success counts: 15 seconds, or
// less in tests. minInterval is machine.Policy.MinInterval.
func CanaryUptime(minInterval time.Duration) time.Duration { return minInterval * 3 / 2 }

// ReturnCondition says what a machine must do after its order ends, before it frees its slot in the batch: come back from a
// reboot, or stay up for a while. This stops the rollout of a change that reports success and then kills the machine.
// The zero value requires nothing.
type ReturnCondition struct {
	ShutdownPending      bool   `json:"shutdown,omitempty"` // see wire.OrderReport.ShutdownPending
	BootIDBeforeShutdown string `json:"boot,omitempty"`     // the boot that this shutdown ends
	// OptionalIfPoweredOff means that the batch's pacing does not depend on the machine, so the plane does not wait for it if it
	// powers off.
	OptionalIfPoweredOff bool      `json:"optional,omitempty"`
	MustBeUpAt           time.Time `json:"up_at,omitzero"` // for a canary: the machine must check in at this time or later
}

// bootID returns an ID for the machine's current boot. If the machine reports none, each start of its agent counts as a
// boot.
func bootID(r *machine.Row) string { return cmp.Or(r.Reported.BootID, r.Reported.AgentInstance) }

// SetReturnCondition sets o.Extra.ReturnCondition when the machine reports a result. b is nil if the order has no batch.
// Call it before Batch.RecordOrderChange.
func (o *Order) SetReturnCondition(report *wire.OrderReport, r *machine.Row, b *Batch, minInterval time.Duration) {
	o.Extra.ReturnCondition = ReturnCondition{}
	if report.ShutdownPending {
		o.Extra.ReturnCondition = ReturnCondition{ShutdownPending: true, BootIDBeforeShutdown: bootID(r), OptionalIfPoweredOff: b == nil || !b.isPacingActive()}
	}
	// An agent without wire.FeatureBatches does not report that it is being uninstalled, so the plane would wait
	// forever for such a canary.
	watched := slices.Contains(r.Reported.FeatureAnswers, wire.FeatureBatches)
	isCanary := b != nil && b.awaitsCanaries()
	if watched && isCanary && o.Succeeded() && minInterval > 0 {
		o.Extra.ReturnCondition.MustBeUpAt = o.EndedAt.Add(CanaryUptime(minInterval))
	}
}

// AwaitedEvent returns what the plane is still waiting for after an order that ended at this time: wire.AwaitsBoot,
// wire.AwaitsCheckIn, or "" if the machine has returned. It waits for nothing if the agent was uninstalled.
func (c ReturnCondition) AwaitedEvent(r *machine.Row, ended time.Time) string {
	stopped := r.Reported.SaidLifecycle == wire.ReportedStopping
	switch {
	case stopped && r.Reported.StopReason == wire.ReasonUninstall:
	case stopped && r.Reported.StopReason != wire.ReasonReboot && c.OptionalIfPoweredOff:
	case c.ShutdownPending && bootID(r) == c.BootIDBeforeShutdown && r.LastCheckIn.Sub(ended) < shutdownCancelledAfter:
		return wire.AwaitsBoot
	case r.LastCheckIn.Before(c.MustBeUpAt), stopped && r.Reported.LifecycleSince.Before(c.MustBeUpAt.Add(maxShutdownDuration)):
		return wire.AwaitsCheckIn
	}
	return ""
}

// SlotHold keeps an order's slot in the batch after the order has ended, until its machine has returned. See ReturnCondition.
type SlotHold struct {
	OrderNumber     uint64          `json:"n"`
	Machine         string          `json:"machine"`
	OrderEndedAt    time.Time       `json:"ended_at"`
	ReturnCondition ReturnCondition `json:"return"`
	// CountedAsSucceeded and CountedAsFailed say which count of the batch includes the result. Neither does if it is from
	// an earlier round.
	CountedAsSucceeded bool  `json:"succeeded,omitempty"`
	CountedAsFailed    bool  `json:"failed,omitempty"`
	SilentAtMilli      int64 `json:"silent_at,omitempty"` // as in Slot
}

// returnedSuccesses returns how many orders have succeeded on machines that have returned.
func (b *Batch) returnedSuccesses() int {
	n := b.Succeeded
	for _, h := range b.SlotHolds {
		if h.CountedAsSucceeded {
			n--
		}
	}
	return n
}

// awaitsCanaries reports whether the batch still waits for canaries.
func (b *Batch) awaitsCanaries() bool { return b.returnedSuccesses() < b.Pacing.Canary }

// UpdateSlotHolds frees the slots of the machines that have returned, and finds those that are silent. A machine that was
// deleted before it returned has failed. "rows" has the machines of b.SlotHolds, and "opened" is as in Order.IsSilent.
func (b *Batch) UpdateSlotHolds(rows map[string]*machine.Row, now, opened time.Time) (changed bool, events []audit.Event) {
	gone := func(h SlotHold) bool { return rows[h.Machine] == nil || rows[h.Machine].Deleted != nil }
	before := len(b.SlotHolds)
	var lost int

	b.SlotHolds = slices.DeleteFunc(b.SlotHolds, func(h SlotHold) bool {
		if gone(h) && h.CountedAsSucceeded {
			lost++
		}
		return gone(h) || h.ReturnCondition.AwaitedEvent(rows[h.Machine], h.OrderEndedAt) == ""
	})

	changed = len(b.SlotHolds) != before
	b.Succeeded -= lost
	for range lost {
		events = append(events, b.countFailure(now)...)
	}

	for i := range b.SlotHolds {
		if h := &b.SlotHolds[i]; h.SilentAtMilli == 0 && isReturnOverdue(h.OrderEndedAt, now, opened) {
			h.SilentAtMilli = now.UnixMilli()
			changed = true
		}
	}

	return changed, events
}

func isReturnOverdue(ended, now, opened time.Time) bool {
	return now.Sub(Later(ended, opened)) > ReturnTimeout
}
