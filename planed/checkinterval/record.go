package checkinterval

import (
	"encoding/json"
	"slices"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

const (
	maxRecord = 64 << 10 // bytes
	// maxGraceFactor limits how long an overloaded plane delays marking machines absent, as a multiple of the normal
	// timeout. Without this limit, rejecting one check-in a minute would hide dead machines forever. A live machine
	// attempts at least 15 check-ins before the limit is reached.
	maxGraceFactor = 10
)

// record is the persistent state of a Pacer. It does not change while the fleet is steady.
type record struct {
	Sent         []sentInterval `json:"sent"`
	Opened       time.Time      `json:"opened"` // start of the latest machine.Epoch
	AbsentBefore machine.Cutoff `json:"lapsed,omitzero"`
	Grace        machine.Cutoff `json:"spared,omitzero"`
	// Down is the plane's total downtime since Grace was set. It is excluded from the maxGraceFactor limit.
	Down time.Duration `json:"down_ns,omitzero"`
}

// sentInterval is a check-in interval that the plane has sent and that machines may still be using.
type sentInterval struct {
	Interval time.Duration `json:"interval_ns"`
	// Ended is when a replica stopped sending this interval. Any other replica that still sends the interval
	// clears this field.
	Ended time.Time `json:"ended,omitzero"`
}

// stepInputs holds the inputs from which Pacer.Step computes the next record.
type stepInputs struct {
	policy           machine.Policy
	interval         time.Duration // the interval that this plane is about to send
	epoch            machine.Epoch
	now              time.Time
	lastStepAt       time.Time // when this process last ran Step, or zero
	refusedSinceStep bool      // the plane has rejected a machine because of overload since the last Step
	noMachines       bool      // the fleet has no machines
}

// parseRecord reads a stored record. ok is false if the record is missing or damaged.
func parseRecord(b []byte) (r record, ok bool) {
	ok = len(b) <= maxRecord && json.Unmarshal(b, &r) == nil
	return r, ok && r.longestInterval() > 0
}

func (r record) longestInterval() (d time.Duration) {
	for _, s := range r.Sent {
		d = max(d, s.Interval)
	}
	return d
}

func (r record) pace(interval time.Duration) *machine.Pace {
	return &machine.Pace{Interval: interval, LongestInterval: r.longestInterval(), AbsentBefore: r.AbsentBefore, Grace: r.Grace}
}

// presenceCutoff returns the cutoff for presence under r: machines that last checked in before the cutoff are absent.
func (r record) presenceCutoff(f stepInputs) machine.Cutoff {
	f.policy.LivePace = new(atomic.Pointer[machine.Pace])
	f.policy.LivePace.Store(r.pace(f.interval))
	return machine.Cutoff{Check: f.policy.PresenceCutoff(f.now, f.epoch).UTC(), At: f.now}
}

// extendGrace merges c into r.Grace, the grace period during which machines are not marked absent.
func (r *record) extendGrace(c machine.Cutoff) {
	if r.Grace.At.IsZero() || c.Check.Before(r.Grace.Check) {
		r.Grace.Check = c.Check
	}
	r.Grace.At = later(r.Grace.At, c.At)
}

// next returns the next record, computed from r and the inputs f.
func (r record) next(f stepInputs) record {
	r.Sent = slices.Clone(r.Sent)
	if len(r.Sent) == 0 {
		r.Sent = []sentInterval{{Interval: f.policy.Interval}}
	}
	silence := f.policy.AbsenceTimeoutFor(r.longestInterval())
	r.clearFutureTimes(f.now.Add(f.policy.MinInterval() + time.Minute))

	// When the plane starts, give machines the same grace period as after overload. They then stay present even
	// if the plane stops again before their next check-in.
	if f.epoch.OpenedAt.After(r.Opened) {
		if up := later(f.epoch.LastAliveAt, later(f.lastStepAt, r.Grace.At)); !up.IsZero() {
			r.Down += max(0, f.epoch.OpenedAt.Sub(up))
		}
		r.Opened, f.refusedSinceStep = f.epoch.OpenedAt.UTC(), true
		if f.epoch.LastAliveAt.Before(r.AbsentBefore.At.Add(-time.Minute)) { // the store was restored from an older backup
			r.AbsentBefore = machine.Cutoff{}
		}
	}
	if f.refusedSinceStep && !f.noMachines {
		r.extendGrace(r.presenceCutoff(f))
		r.Grace.Check = later(r.Grace.Check, f.now.Add(-r.Down-maxGraceFactor*silence))
	} else if f.now.Sub(r.Grace.At) > silence {
		r.Grace, r.Down = machine.Cutoff{}, 0
	}
	if f.policy.AbsenceTimeoutFor(f.interval) > silence {
		r.AbsentBefore = r.presenceCutoff(f)
	}

	kept := []sentInterval{{Interval: f.interval}}
	for _, s := range r.Sent {
		if s.Interval == f.interval {
			continue
		}
		if s.Ended.IsZero() {
			s = sentInterval{min(s.Interval, wire.MaxCheckInInterval), f.now} // machines cap the interval at wire.MaxCheckInInterval
		}

		since := s.Ended
		if r.Grace.Check.Before(s.Ended) { // a machine whose check-ins were rejected may still use the old interval
			since = later(since, r.Grace.At)
		}

		known := slices.ContainsFunc(kept, func(k sentInterval) bool { return k.Interval == s.Interval })
		if !known && f.now.Sub(since) <= f.policy.AbsenceTimeoutFor(s.Interval) {
			kept = append(kept, s)
		}
	}
	r.Sent = kept
	return r
}

// clearFutureTimes clears each time in r that is later than limit. Such a time means that the clock was set back.
func (r *record) clearFutureTimes(limit time.Time) {
	for _, c := range []*machine.Cutoff{&r.AbsentBefore, &r.Grace} {
		if c.At.After(limit) {
			*c = machine.Cutoff{}
		}
	}

	for i := range r.Sent {
		if r.Sent[i].Ended.After(limit) {
			r.Sent[i].Ended = time.Time{}
		}
	}

	if r.Opened.After(limit) {
		r.Opened = time.Time{}
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
