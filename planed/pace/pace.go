// Package pace lets the check interval grow with the fleet, and keeps presence true meanwhile (R9, R19).
//
// The invariant: a machine that follows the plane's answers does not become absent, and only a check makes an
// absent machine present. These events could break it:
//
//   - The interval shrinks while machines sleep on the longer one. A plane therefore records an interval before
//     it sends it. The presence limit follows the longest recorded interval. An interval stays recorded for its
//     own presence limit after the last plane has stopped sending it.
//   - The interval grows, and the longer limit covers machines that were absent. See machine.Pace.Lapsed.
//   - The plane refuses checks, often before it knows who sent them. A refusal therefore counts as an outage
//     for all machines that were present. See machine.Pace.Spared.
//   - The plane restarts, or replicas have different settings. The record is durable, and replicas share it.
//   - The record cannot be written. The plane then continues with its copy, and the interval does not grow.
//
// The package must not know HTTP or a kind of store.
package pace

import (
	"context"
	"encoding/json"
	"math"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/planed/machine"
)

// DefaultRate is the default target, in checks per second.
const DefaultRate = 1000

// stepFor limits the time that one step waits for the record.
const stepFor = 5 * time.Second

// Fleet is what a Pacer needs from the store.
type Fleet interface {
	CountMachines() int
	Epoch() machine.Epoch
}

// Update replaces the stored record atomically with the result of change. The record is empty at first.
// Update may call change several times. It need not write an unchanged record.
type Update func(ctx context.Context, change func(old []byte) ([]byte, error)) error

// Pacer publishes the current machine.Pace in Policy.Live.
type Pacer struct {
	Policy machine.Policy
	Rate   int           // target for all replicas together, in checks per second; 0 keeps Policy.Interval
	Most   time.Duration // the interval does not grow beyond Most
	Fleet  Fleet
	Update Update
	Now    func() time.Time
	Log    hclog.Logger

	refused atomic.Bool
	last    record    // the record after the last step
	unsaved bool      // the last step could not update the stored record
	owed    bool      // the stored record lacks a refusal
	stepped time.Time // time of the last step
}

// Refused notes that the plane has refused a machine for lack of capacity. It is safe for concurrent use.
func (p *Pacer) Refused() { p.refused.Store(true) }

// wanted returns the interval for n machines. A grown interval is a multiple of the floor, so that it does
// not change with each admission.
func (p *Pacer) wanted(n int) time.Duration {
	if p.Rate == 0 || float64(n) <= float64(p.Rate)*p.Policy.Interval.Seconds() {
		return p.Policy.Interval
	}
	floor := p.Policy.MinGap()
	steps := math.Ceil(float64(n) / float64(p.Rate) / floor.Seconds())
	return max(p.Policy.Interval, min(p.Most, time.Duration(steps)*floor))
}

// Run calls Step repeatedly until ctx ends.
func (p *Pacer) Run(ctx context.Context) {
	t := time.NewTicker(max(p.Policy.MinGap()/4, 50*time.Millisecond))
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
			p.Step(ctx)
		}
	}
}

// Step updates the record and publishes the pace. Call it once before the plane serves.
func (p *Pacer) Step(ctx context.Context) {
	limited, cancel := context.WithTimeout(ctx, stepFor)
	defer cancel()
	n, was, now := p.Fleet.CountMachines(), p.Policy.Current(), p.Now().UTC().Truncate(time.Microsecond)
	f := facts{policy: p.Policy, interval: was, epoch: p.Fleet.Epoch(), now: now, stepped: p.stepped, empty: n == 0}
	// A store that has lost its database assumes an outage that ends now. That keeps machines present here,
	// but it must not enter the record, because other replicas may have served all along.
	if !f.epoch.Opened.Before(now) && !p.stepped.IsZero() {
		return
	}
	if f.refused = p.refused.Swap(false); f.refused { // takes effect at once, because the write can be slow
		p.Policy.Live.Store(p.last.after(f).pace(was))
	}
	f.interval, p.stepped, p.owed = p.wanted(n), now, p.owed || f.refused
	known, next := p.last, record{}
	err := p.Update(limited, func(old []byte) ([]byte, error) {
		if stored, ok := parse(old); ok {
			known = stored
		}
		f := f
		f.refused = p.owed
		next = known.after(f)
		return json.Marshal(next)
	})
	if err != nil {
		if !p.unsaved && ctx.Err() == nil {
			p.Log.Warn("cannot record the check interval, so the interval does not grow", "error", err.Error())
		}
		if p.unsaved {
			known = p.last
		}
		f.interval = max(p.Policy.Interval, min(f.interval, known.longest()))
		next = known.after(f)
	}
	p.last, p.unsaved, p.owed = next, err != nil, p.owed && err != nil
	p.Policy.Live.Store(next.pace(f.interval))
	if f.interval != was {
		p.Log.Info("the check interval has changed", "interval", f.interval.String(), "machines", n)
	}
}
