// Package checkinterval adapts the check-in interval to the size of the fleet, and keeps the presence of machines
// correct while the interval changes (R9, R19). The presence limit is how long a machine can be silent before it is
// considered absent.
//
// The invariant: a machine that checks in as often as the plane asks never becomes absent, and only a check-in
// makes an absent machine present. These events could break the invariant:
//
//   - The interval shrinks while machines are still waiting out the old one. The plane therefore records each
//     interval before sending it, and derives the presence limit from the longest recorded interval. Once no
//     replica sends an interval any more, it stays recorded until its presence limit has passed.
//   - The interval grows, and the longer limit would make absent machines present. See machine.Pace.AlreadyAbsent.
//   - An overloaded plane refuses check-ins, often before it knows who sent them. A refusal is therefore treated
//     as an outage that affects all present machines. See machine.Pace.OverloadGrace.
//   - The plane restarts, or replicas have different settings. The record of intervals is therefore durable
//     and shared between replicas.
//   - The record cannot be written. The plane then uses its copy in memory, and the interval does not grow.
//
// The package must not know about HTTP or any particular store implementation.
package checkinterval

import (
	"context"
	"encoding/json"
	"math"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/planed/machine"
)

// DefaultRate is the default target, in check-ins per second.
const DefaultRate = 1000

// updateTimeout is the timeout for updating the stored record.
const updateTimeout = 5 * time.Second

// FleetStore is what a Pacer needs from the store.
type FleetStore interface {
	CountMachines() int
	Epoch() machine.Epoch
}

// UpdateFunc atomically replaces the stored record with the callback's result. The record is initially empty.
// It may run the callback several times, and may skip the write if nothing changed.
type UpdateFunc func(ctx context.Context, change func(old []byte) ([]byte, error)) error

// Pacer computes the check-in interval and publishes it in Policy.LivePace.
type Pacer struct {
	Policy               machine.Policy
	TargetCheckInsPerSec int           // target check-ins per second across all replicas; 0 disables growth
	MaxInterval          time.Duration // upper limit for the growth of the interval
	Fleet                FleetStore
	UpdateStoredState    UpdateFunc
	Now                  func() time.Time
	Log                  hclog.Logger

	overloadedSinceStep atomic.Bool
	lastState           pacerState // the record as of the last call to RecomputeInterval
	saveFailed          bool       // the last step could not update the stored record
	overloadUnsaved     bool       // the plane has rejected a check-in, but has not saved that fact yet
	lastStepAt          time.Time  // when RecomputeInterval last ran
}

// RecordOverload records that the plane rejected a machine's request because of overload. It is safe for concurrent
// use.
func (p *Pacer) RecordOverload() { p.overloadedSinceStep.Store(true) }

// intervalFor returns the check-in interval for n machines. The interval grows in multiples of Policy.MinInterval, so that
// it does not change with every new machine.
func (p *Pacer) intervalFor(n int) time.Duration {
	if p.TargetCheckInsPerSec == 0 || float64(n) <= float64(p.TargetCheckInsPerSec)*p.Policy.ConfiguredInterval.Seconds() {
		return p.Policy.ConfiguredInterval
	}
	floor := p.Policy.MinInterval()
	steps := math.Ceil(float64(n) / float64(p.TargetCheckInsPerSec) / floor.Seconds())
	return max(p.Policy.ConfiguredInterval, min(p.MaxInterval, time.Duration(steps)*floor))
}

// Run calls RecomputeInterval repeatedly until ctx ends.
func (p *Pacer) Run(ctx context.Context) {
	t := time.NewTicker(max(p.Policy.MinInterval()/4, 50*time.Millisecond))
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
			p.RecomputeInterval(ctx)
		}
	}
}

// RecomputeInterval recomputes the check-in interval, saves it and publishes it in Policy.LivePace. Call it once before the plane
// starts serving requests.
func (p *Pacer) RecomputeInterval(ctx context.Context) {
	limited, cancel := context.WithTimeout(ctx, updateTimeout)
	defer cancel()

	n, was, now := p.Fleet.CountMachines(), p.Policy.CurrentInterval(), p.Now().UTC().Truncate(time.Microsecond)
	f := stepInputs{policy: p.Policy, nextInterval: was, epoch: p.Fleet.Epoch(), now: now, lastStepAt: p.lastStepAt, noMachines: n == 0}
	// While the database is unreachable, the store reports an ongoing outage: its epoch always opens at the current
	// time. That keeps this replica from marking machines absent. Return early, so that the outage is not saved in
	// the shared record, because other replicas may have kept serving.
	if !f.epoch.StoreOpenedAt.Before(now) && !p.lastStepAt.IsZero() {
		return
	}

	if f.overloadedSinceStep = p.overloadedSinceStep.Swap(false); f.overloadedSinceStep { // publish the refusal now, because saving can be slow
		p.Policy.LivePace.Store(p.lastState.next(f).pace(was))
	}

	f.nextInterval, p.lastStepAt, p.overloadUnsaved = p.intervalFor(n), now, p.overloadUnsaved || f.overloadedSinceStep
	known, next := p.lastState, pacerState{}
	err := p.UpdateStoredState(limited, func(old []byte) ([]byte, error) {
		if stored, ok := parsePacerState(old); ok {
			known = stored
		}
		f := f
		f.overloadedSinceStep = p.overloadUnsaved
		next = known.next(f)
		return json.Marshal(next)
	})
	if err != nil {
		if !p.saveFailed && ctx.Err() == nil {
			p.Log.Warn("cannot lengthen the check interval, because it cannot be saved", "error", err.Error())
		}
		if p.saveFailed {
			known = p.lastState
		}
		f.nextInterval = max(p.Policy.ConfiguredInterval, min(f.nextInterval, known.longestInterval()))
		next = known.next(f)
	}

	p.lastState, p.saveFailed, p.overloadUnsaved = next, err != nil, p.overloadUnsaved && err != nil
	p.Policy.LivePace.Store(next.pace(f.nextInterval))
	if f.nextInterval != was {
		p.Log.Info("the check interval has changed", "interval", f.nextInterval.String(), "machines", n)
	}
}
