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

// pacerState is the persistent state of a Pacer. It does not change while the fleet is steady.
type pacerState struct {
	SentIntervals []sentInterval             `json:"sent"`
	EpochOpenedAt time.Time                  `json:"opened"` // start of the latest machine.Epoch
	AbsentBefore  machine.PresenceAdjustment `json:"lapsed,omitzero"`
	OverloadGrace machine.PresenceAdjustment `json:"spared,omitzero"`
	// DowntimeSinceGrace is the plane's total downtime since OverloadGrace was set. It is excluded from the maxGraceFactor limit.
	DowntimeSinceGrace time.Duration `json:"down_ns,omitzero"`
}

// sentInterval is a check-in interval that the plane has sent and that machines may still be using.
type sentInterval struct {
	Interval time.Duration `json:"interval_ns"`
	// SendingEndedAt is when a replica stopped sending this interval. Any other replica that still sends the interval
	// clears this field.
	SendingEndedAt time.Time `json:"ended,omitzero"`
}

// stepInputs holds the inputs from which Pacer.RecomputeInterval computes the next record.
type stepInputs struct {
	policy              machine.Policy
	nextInterval        time.Duration // the interval that this plane is about to send
	epoch               machine.Epoch
	now                 time.Time
	lastStepAt          time.Time // when this process last ran RecomputeInterval, or zero
	overloadedSinceStep bool      // the plane has rejected a machine because of overload since the last RecomputeInterval
	noMachines          bool      // the fleet has no machines
}

// parsePacerState reads a stored record. ok is false if the record is missing or damaged.
func parsePacerState(b []byte) (r pacerState, ok bool) {
	ok = len(b) <= maxRecord && json.Unmarshal(b, &r) == nil
	return r, ok && r.longestInterval() > 0
}

func (p pacerState) longestInterval() (d time.Duration) {
	for _, s := range p.SentIntervals {
		d = max(d, s.Interval)
	}
	return d
}

func (p pacerState) pace(interval time.Duration) *machine.Pace {
	return &machine.Pace{CheckInInterval: interval, LongestInterval: p.longestInterval(), AlreadyAbsent: p.AbsentBefore, OverloadGrace: p.OverloadGrace}
}

// presenceCutoff returns the cutoff for presence under r: machines that last checked in before the cutoff are absent.
func (p pacerState) presenceCutoff(f stepInputs) machine.PresenceAdjustment {
	f.policy.LivePace = new(atomic.Pointer[machine.Pace])
	f.policy.LivePace.Store(p.pace(f.nextInterval))
	return machine.PresenceAdjustment{LastCheckInCutoff: f.policy.PresenceCutoff(f.now, f.epoch).UTC(), AdjustedAt: f.now}
}

// extendOverloadGrace merges c into p.OverloadGrace, the grace period during which machines are not marked absent.
func (p *pacerState) extendOverloadGrace(c machine.PresenceAdjustment) {
	if p.OverloadGrace.AdjustedAt.IsZero() || c.LastCheckInCutoff.Before(p.OverloadGrace.LastCheckInCutoff) {
		p.OverloadGrace.LastCheckInCutoff = c.LastCheckInCutoff
	}
	p.OverloadGrace.AdjustedAt = later(p.OverloadGrace.AdjustedAt, c.AdjustedAt)
}

// next returns the next record, computed from p and the inputs f.
func (p pacerState) next(f stepInputs) pacerState {
	p.SentIntervals = slices.Clone(p.SentIntervals)
	if len(p.SentIntervals) == 0 {
		p.SentIntervals = []sentInterval{{Interval: f.policy.ConfiguredInterval}}
	}
	silence := f.policy.AbsenceTimeoutFor(p.longestInterval())
	p.clearFutureTimes(f.now.Add(f.policy.MinInterval() + time.Minute))

	// When the plane starts, give machines the same grace period as after overload. They then stay present even
	// if the plane stops again before their next check-in.
	if f.epoch.StoreOpenedAt.After(p.EpochOpenedAt) {
		if up := later(f.epoch.DowntimeStartedAt, later(f.lastStepAt, p.OverloadGrace.AdjustedAt)); !up.IsZero() {
			p.DowntimeSinceGrace += max(0, f.epoch.StoreOpenedAt.Sub(up))
		}
		p.EpochOpenedAt, f.overloadedSinceStep = f.epoch.StoreOpenedAt.UTC(), true
		if f.epoch.DowntimeStartedAt.Before(p.AbsentBefore.AdjustedAt.Add(-time.Minute)) { // the store was restored from an older backup
			p.AbsentBefore = machine.PresenceAdjustment{}
		}
	}
	if f.overloadedSinceStep && !f.noMachines {
		p.extendOverloadGrace(p.presenceCutoff(f))
		p.OverloadGrace.LastCheckInCutoff = later(p.OverloadGrace.LastCheckInCutoff, f.now.Add(-p.DowntimeSinceGrace-maxGraceFactor*silence))
	} else if f.now.Sub(p.OverloadGrace.AdjustedAt) > silence {
		p.OverloadGrace, p.DowntimeSinceGrace = machine.PresenceAdjustment{}, 0
	}
	if f.policy.AbsenceTimeoutFor(f.nextInterval) > silence {
		p.AbsentBefore = p.presenceCutoff(f)
	}

	kept := []sentInterval{{Interval: f.nextInterval}}
	for _, s := range p.SentIntervals {
		if s.Interval == f.nextInterval {
			continue
		}
		if s.SendingEndedAt.IsZero() {
			s = sentInterval{min(s.Interval, wire.MaxCheckInInterval), f.now} // machines cap the interval at wire.MaxCheckInInterval
		}

		since := s.SendingEndedAt
		if p.OverloadGrace.LastCheckInCutoff.Before(s.SendingEndedAt) { // a machine whose check-ins were rejected may still use the old interval
			since = later(since, p.OverloadGrace.AdjustedAt)
		}

		known := slices.ContainsFunc(kept, func(k sentInterval) bool { return k.Interval == s.Interval })
		if !known && f.now.Sub(since) <= f.policy.AbsenceTimeoutFor(s.Interval) {
			kept = append(kept, s)
		}
	}
	p.SentIntervals = kept
	return p
}

// clearFutureTimes clears each time in p that is later than limit. Such a time means that the clock was set back.
func (p *pacerState) clearFutureTimes(limit time.Time) {
	for _, c := range []*machine.PresenceAdjustment{&p.AbsentBefore, &p.OverloadGrace} {
		if c.AdjustedAt.After(limit) {
			*c = machine.PresenceAdjustment{}
		}
	}

	for i := range p.SentIntervals {
		if p.SentIntervals[i].SendingEndedAt.After(limit) {
			p.SentIntervals[i].SendingEndedAt = time.Time{}
		}
	}

	if p.EpochOpenedAt.After(limit) {
		p.EpochOpenedAt = time.Time{}
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
