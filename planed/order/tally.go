package order

import (
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

// Tally counts orders of a batch.
type Tally struct {
	Counts  wire.BatchCounts `json:"counts"`
	LastEnd time.Time        `json:"last_end"`
}

// NewTally returns a tally of no orders.
func NewTally() Tally {
	return Tally{Counts: wire.BatchCounts{States: map[string]int{}, ByExitCode: map[int]int{}}}
}

// Add counts an order. "opened" is as in Order.IsSilent.
func (t *Tally) Add(o *Order, now, opened time.Time) {
	state := o.StateAt(now)
	t.Counts.All++
	t.Counts.States[state]++

	switch {
	case o.Succeeded():
		t.Counts.Succeeded++
	case o.Failed(now):
		t.Counts.Failed++
	}

	if o.IsSilent(now, opened) {
		t.Counts.Silent++
	}
	if state == wire.OrderDone && o.Exit != nil {
		t.Counts.ByExitCode[*o.Exit]++
	}
	t.LastEnd = Later(t.LastEnd, o.EndedOrExpiredAt(now))
}

// Running returns how many of the orders are with their machines.
func (t *Tally) Running() int {
	return t.Counts.States[wire.OrderClaimed] + t.Counts.States[wire.OrderRunning]
}

func (t *Tally) allEnded() bool { return t.Counts.States[wire.OrderWaiting]+t.Running() == 0 }

func (b *Batch) state(t Tally) string {
	switch {
	case b.ClosedState != "":
		return b.ClosedState
	case t.allEnded():
		return wire.BatchDone
	case b.PacingHoldReason() == wire.OrderWaitsBatchPaused:
		return wire.BatchPaused
	}
	return wire.BatchActive
}

// View returns what the API shows about the batch. The tally must count the current orders that the user may see.
func (b *Batch) View(t Tally, by machine.Requester) wire.Batch {
	v := wire.Batch{ID: b.ID, Submitter: b.Submitter, Actor: b.Actor, State: b.state(t), Pacing: b.Pacing, Size: t.Counts.All, Round: b.RetryRound,
		SubmittedAt: wire.Time{Time: b.SubmittedAt}, Counts: t.Counts}
	if b.FullyVisibleTo(by) {
		v.Size = max(v.Size, b.ExpectedSize)
	}
	if t.allEnded() {
		v.EndedAt = wire.TimeOrNil(t.LastEnd)
	}
	return v
}
