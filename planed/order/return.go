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
	// ReturnWithin is how long after the end of an order the plane waits for the machine before it counts as silent.
	ReturnWithin = 10 * time.Minute
	// calledOffAfter is when a machine that still checks from the same boot has evidently cancelled its shutdown. An
	// agent announces only a shutdown that is at most 15 minutes away.
	calledOffAfter = 20 * time.Minute
	// slowShutdown is how long a shutdown may take to reach the agent. A later stop is not blamed on a canary.
	slowShutdown = time.Minute
)

// CanaryWatch returns how long a canary must run after its end: 15 seconds, or less in a test lab. The gap is
// machine.Policy.MinGap.
func CanaryWatch(gap time.Duration) time.Duration { return gap * 3 / 2 }

// Return is what a machine must show after its order has ended. The zero value asks for nothing.
type Return struct {
	Shutdown bool   `json:"shutdown,omitempty"` // see wire.OrderReport.ShutdownPending
	Boot     string `json:"boot,omitempty"`     // the boot that this shutdown ends
	// Optional means that no place depends on the machine, so it is not expected back from a power-off.
	Optional bool      `json:"optional,omitempty"`
	UpAt     time.Time `json:"up_at,omitzero"` // for a canary: the machine must check at this time or later
}

// bootOf names the boot of a machine. If the machine cannot tell, a new run of its agent counts as a new boot.
func bootOf(r *machine.Row) string { return cmp.Or(r.Told.Boot, r.Told.Instance) }

// Expect records what the machine must show after this report of a result. The batch is nil if the order has none. Call
// Expect before Batch.Note.
func (o *Order) Expect(report *wire.OrderReport, r *machine.Row, b *Batch, gap time.Duration) {
	o.Terms.Return = Return{}
	if report.ShutdownPending {
		o.Terms.Return = Return{Shutdown: true, Boot: bootOf(r), Optional: b == nil || !b.paces()}
	}
	// An agent without batches does not say that it is being uninstalled, so that canary would never count.
	watched := slices.Contains(r.Told.Answers, wire.FeatureBatches)
	isCanary := b != nil && b.inCanaries()
	if watched && isCanary && o.Succeeded() && gap > 0 {
		o.Terms.Return.UpAt = o.EndedAt.Add(CanaryWatch(gap))
	}
}

// Awaits returns wire.AwaitsBoot, wire.AwaitsCheck, or "" if the row shows that the machine has returned from an order
// that ended at this time. An order that has removed the agent awaits nothing.
func (w Return) Awaits(r *machine.Row, ended time.Time) string {
	stopped := r.Told.Said == wire.SaidStopping
	switch {
	case stopped && r.Told.Reason == wire.ReasonUninstall:
	case stopped && r.Told.Reason != wire.ReasonReboot && w.Optional:
	case w.Shutdown && bootOf(r) == w.Boot && r.LastCheck.Sub(ended) < calledOffAfter:
		return wire.AwaitsBoot
	case r.LastCheck.Before(w.UpAt), stopped && r.Told.Since.Before(w.UpAt.Add(slowShutdown)):
		return wire.AwaitsCheck
	}
	return ""
}

// Hold is the place of an order that has ended, while the plane waits for the machine's Return.
type Hold struct {
	Number  uint64    `json:"n"`
	Machine string    `json:"machine"`
	EndedAt time.Time `json:"ended_at"`
	Return  Return    `json:"return"`
	// Succeeded and Failed say which count of the batch includes the result. Neither does if it is from an earlier round.
	Succeeded bool  `json:"succeeded,omitempty"`
	Failed    bool  `json:"failed,omitempty"`
	SilentAt  int64 `json:"silent_at,omitempty"` // as in Place
}

// proven returns how many orders have succeeded on machines that have returned.
func (b *Batch) proven() int {
	n := b.Succeeded
	for _, h := range b.Holds {
		if h.Succeeded {
			n--
		}
	}
	return n
}

// inCanaries reports whether the batch still waits for canaries.
func (b *Batch) inCanaries() bool { return b.proven() < b.Pacing.Canary }

// Observe frees the places of the machines that have returned, and finds those that are silent. A machine that was
// deleted before it returned has failed. "rows" has the machines of b.Holds, and "opened" is as in Order.Silent.
func (b *Batch) Observe(rows map[string]*machine.Row, now, opened time.Time) (changed bool, events []audit.Event) {
	gone := func(h Hold) bool { return rows[h.Machine] == nil || rows[h.Machine].Deleted != nil }
	before := len(b.Holds)
	var lost int
	b.Holds = slices.DeleteFunc(b.Holds, func(h Hold) bool {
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
		if h := &b.Holds[i]; h.SilentAt == 0 && overdueReturn(h.EndedAt, now, opened) {
			h.SilentAt = now.UnixMilli()
			changed = true
		}
	}
	return changed, events
}

func overdueReturn(ended, now, opened time.Time) bool {
	return now.Sub(Later(ended, opened)) > ReturnWithin
}
