package machine

import (
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
)

// OwnInterval is a machine's own check-in interval in minutes, or 0 if it has none.
//
// Invariant: Reported.OwnInterval is the own interval in the plane's latest answer to the machine, and presence depends
// on it, never on the label. Only a check-in copies the label there. A change of the label therefore makes no present
// machine absent and no absent machine present. If the answer to that check-in is lost, the machine tries again within
// seconds.
//
// A planed that does not know Reported.OwnInterval drops it when it writes the row. The machine can then look absent until
// its next check-in, and has the plane's interval until the body of its check-in changes.
type OwnInterval uint8

// MaxOwnInterval is the highest OwnInterval.
const MaxOwnInterval = OwnInterval(wire.MaxCheckInInterval / time.Minute)

// Duration returns the interval, or 0 if the machine has none.
func (o OwnInterval) Duration() time.Duration { return time.Duration(o) * time.Minute }

// intervalFromLabel returns the interval that the labels choose. It ignores a bad value, which an older planed accepts.
func (r *Row) intervalFromLabel() OwnInterval {
	value, ok := r.Labels[naming.CheckInIntervalLabel]
	if !ok {
		return 0
	}
	interval, _ := naming.ParseCheckInInterval(value)
	return OwnInterval(interval / time.Minute)
}

// setLabels replaces the labels. If they choose another interval, it forgets the digest of the last body. The next
// check-in then reaches RecordCheckIn, instead of being answered without the row.
func (r *Row) setLabels(labels map[string]string) {
	r.Labels = labels
	if r.intervalFromLabel() != r.Reported.OwnInterval {
		r.Reported.BodyDigest = BodyDigest{}
	}
}

// WithOwnInterval returns the policy for a machine with this own interval. An own interval that is shorter than the plane's has
// no effect.
func (p Policy) WithOwnInterval(own OwnInterval) Policy {
	if own == 0 {
		return p
	}

	interval := own.Duration()
	mine := Pace{CheckInInterval: max(interval, p.CurrentInterval()), LongestInterval: max(interval, p.LongestInterval())}
	if shared := p.pace(); shared != nil {
		mine.AlreadyAbsent, mine.OverloadGrace = shared.AlreadyAbsent, shared.OverloadGrace
	}

	// The cutoffs were computed for the plane's limit. A machine with a longer one was present for longer.
	silence := p.AbsenceTimeoutFor(interval)
	if earliest := mine.AlreadyAbsent.AdjustedAt.Add(-silence); earliest.Before(mine.AlreadyAbsent.LastCheckInCutoff) {
		mine.AlreadyAbsent.LastCheckInCutoff = earliest
	}

	mine.OverloadGrace.LastCheckInCutoff = mine.OverloadGrace.LastCheckInCutoff.Add(-max(0, silence-p.AbsenceTimeout()))
	p.perMachinePace = &mine
	return p
}
