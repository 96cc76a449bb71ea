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
	Shutdown bool   `json:"shutdown,omitempty"` // see wire.OrderReport.ShutdownPending
	Boot     string `json:"boot,omitempty"`     // the boot that this shutdown ends
	// Optional means that the batch's pacing does not depend on the machine, so the plane does not wait for it if it
	// powers off.
	Optional bool      `json:"optional,omitempty"`
	UpAt     time.Time `json:"up_at,omitzero"` // for a canary: the machine must check in at this time or later
}

// bootID returns an ID for the machine's current boot. If the machine reports none, each start of its agent counts as a
// boot.
func bootID(r *machine.Row) string { return cmp.Or(r.Reported.Boot, r.Reported.Instance) }

// SetReturnCondition sets o.Extra.Return when the machine reports a result. b is nil if the order has no batch. Call it before
// Batch.RecordOrderChange.
func (o *Order) SetReturnCondition(report *wire.OrderReport, r *machine.Row, b *Batch, minInterval time.Duration) {
	o.Extra.Return = ReturnCondition{}
	if report.ShutdownPending {
		o.Extra.Return = ReturnCondition{Shutdown: true, Boot: bootID(r), Optional: b == nil || !b.isPacingActive()}
	}
	// An agent without wire.FeatureBatches does not report that it is being uninstalled, so the plane would wait
	// forever for such a canary.
	watched := slices.Contains(r.Reported.FeatureAnswers, wire.FeatureBatches)
	isCanary := b != nil && b.awaitsCanaries()
	if watched && isCanary && o.Succeeded() && minInterval > 0 {
		o.Extra.Return.UpAt = o.EndedAt.Add(CanaryUptime(minInterval))
	}
}

// Awaits returns what the plane is still waiting for after an order that ended at this time: wire.AwaitsBoot,
// wire.AwaitsCheckIn, or "" if the machine has returned. It waits for nothing if the agent was uninstalled.
func (w ReturnCondition) Awaits(r *machine.Row, ended time.Time) string {
	stopped := r.Reported.Said == wire.ReportedStopping
	switch {
	case stopped && r.Reported.Reason == wire.ReasonUninstall:
	case stopped && r.Reported.Reason != wire.ReasonReboot && w.Optional:
	case w.Shutdown && bootID(r) == w.Boot && r.LastCheckIn.Sub(ended) < shutdownCancelledAfter:
		return wire.AwaitsBoot
	case r.LastCheckIn.Before(w.UpAt), stopped && r.Reported.Since.Before(w.UpAt.Add(maxShutdownDuration)):
		return wire.AwaitsCheckIn
	}
	return ""
}

// SlotHold keeps an order's slot in the batch after the order has ended, until its machine has returned. See Return.
type SlotHold struct {
	Number  uint64          `json:"n"`
	Machine string          `json:"machine"`
	EndedAt time.Time       `json:"ended_at"`
	Return  ReturnCondition `json:"return"`
	// Succeeded and Failed say which count of the batch includes the result. Neither does if it is from an earlier round.
	Succeeded bool  `json:"succeeded,omitempty"`
	Failed    bool  `json:"failed,omitempty"`
	SilentAt  int64 `json:"silent_at,omitempty"` // as in Slot
}

// provenSuccesses returns how many orders have succeeded on machines that have returned.
func (b *Batch) provenSuccesses() int {
	n := b.Succeeded
	for _, h := range b.Holds {
		if h.Succeeded {
			n--
		}
	}
	return n
}

// awaitsCanaries reports whether the batch still waits for canaries.
func (b *Batch) awaitsCanaries() bool { return b.provenSuccesses() < b.Pacing.Canary }

// UpdateHolds frees the slots of the machines that have returned, and finds those that are silent. A machine that was
// deleted before it returned has failed. "rows" has the machines of b.Holds, and "opened" is as in Order.IsSilent.
func (b *Batch) UpdateHolds(rows map[string]*machine.Row, now, opened time.Time) (changed bool, events []audit.Event) {
	gone := func(h SlotHold) bool { return rows[h.Machine] == nil || rows[h.Machine].Deleted != nil }
	before := len(b.Holds)
	var lost int

	b.Holds = slices.DeleteFunc(b.Holds, func(h SlotHold) bool {
		if gone(h) && h.Succeeded {
			lost++
		}
		return gone(h) || h.Return.Awaits(rows[h.Machine], h.EndedAt) == ""
	})

	changed = len(b.Holds) != before
	b.Succeeded -= lost
	for range lost {
		events = append(events, b.countFailure(now)...)
	}

	for i := range b.Holds {
		if h := &b.Holds[i]; h.SilentAt == 0 && isReturnOverdue(h.EndedAt, now, opened) {
			h.SilentAt = now.UnixMilli()
			changed = true
		}
	}

	return changed, events
}

func isReturnOverdue(ended, now, opened time.Time) bool {
	return now.Sub(Later(ended, opened)) > ReturnTimeout
}
