package release

import (
	"cmp"
	"fmt"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
)

// States of a version.
const (
	Good      = "good"     // its canaries have succeeded, and its batch has not failed
	Unproven  = "unproven" // too few machines have succeeded so far
	Failed    = "failed"
	Cancelled = "cancelled"
)

// judgement is the state of a version.
type judgement struct {
	state string
	batch *wire.Batch // nil if the plane does not have it
	// vouchedBy is the key whose verdict is the only evidence that the version is good, or "".
	vouchedBy string
}

// evidence is what the plane has shown about a version. The last three fields are zero unless its orders were read.
type evidence struct {
	batch   *wire.Batch // nil if the plane does not have it
	orders  int         // how many orders could prove the version: see provingOrders
	proofs  int         // how many machines of the team have signed the success of such an order
	failure bool        // a machine has failed; the counts of a batch also include the orders that have expired
}

func (v *Version) proofsNeeded() int { return max(v.Canary, 1) }

// provingOrders returns the IDs of the orders whose successes prove a version. After a retry, the canaries start again.
func provingOrders(v *Version, live *wire.Batch) []string {
	ids := []string{batch.OrderID(v.batchID(), live.Round)}
	if live.Pacing.Canary == 0 && live.Pacing.MaxFailed == 0 { // the batch cannot fail, so a retry takes nothing back
		ids = append(ids, v.batchID())
	}
	return ids
}

func hasEndedWithFailures(live *wire.Batch) bool {
	return live.State == wire.BatchDone && live.Counts.Failed > 0
}

// judge returns the state of a version. The batch decides for as long as the plane has it, because a retry can mend it.
func (r *Release) judge(v *Version, found evidence) judgement {
	var recorded signedDoc[verdictDoc]
	if v.verdict != nil {
		recorded = *v.verdict
	}
	live, verdict := found.batch, recorded.doc
	j := judgement{state: Unproven, batch: live}
	switch {
	case v.removes():
		j.state = Good
	case live == nil:
		j.state = cmp.Or(verdict.State, Unproven)
		j.vouchedBy = recorded.signer
	case live.State == wire.BatchFailed:
		j.state = Failed
	case live.State == wire.BatchCancelled:
		j.state = Cancelled
	case verdict.State == Good && r.trustOf(recorded.signer) >= limited:
		j.state = Good
	case verdict.State == Good && live.Counts.Succeeded == 0: // the plane forgets the earliest results first
		j.state = Good
		j.vouchedBy = recorded.signer
	case verdict.State != "" && verdict.State != Good && live.Round <= verdict.Round: // the plane cannot take a failure back
		j.state = verdict.State
	case found.proofs >= v.proofsNeeded(), live.Round > 0 && found.orders > 0 && found.proofs == found.orders:
		j.state = Good
	case live.Counts.Succeeded == 0 && hasEndedWithFailures(live) && found.failure:
		j.state = Failed
	}
	return j
}

// findGood returns the latest good version for which skip() returns false, or nil. A removal ends the search.
func (r *Release) findGood(skip func(*Version) bool) *Version {
	for _, v := range r.versions {
		switch {
		case r.isFromStranger(v):
		case v.removes():
			return nil
		case v.state == Good && !skip(v):
			return v
		}
	}
	return nil
}

// lastGood returns the version that a machine gets if it returns or comes later, or nil.
func (r *Release) lastGood() *Version { return r.findGood(func(*Version) bool { return false }) }

// previousGood returns the good version before this one that has another name, or nil.
func (r *Release) previousGood(than *Version) *Version {
	return r.findGood(func(v *Version) bool { return v.Number > than.Number || v.Version == than.Version })
}

// needsVerdict reports whether the plane has shown something about a version that no verdict records.
func (r *Release) needsVerdict(v *Version) bool {
	if v.batch == nil || v.state == Unproven || v.vouchedBy != "" {
		return false
	}
	return v.verdict == nil || v.verdict.doc.State != v.state || r.trustOf(v.verdict.signer) < limited
}

// fateOf says what has become of a version that a command has sent, or returns "".
func (r *Release) fateOf(mark wire.ReleaseMark) string {
	good, v := r.lastGood(), r.version(mark.Number)
	switch {
	case r.latest() == nil:
		return ""
	case !r.exists():
		return fmt.Sprintf("%s has removed %s in the meantime", r.rights.personOf(r.latest().signer), r.Name)
	case v != nil && v == good:
		return fmt.Sprintf("%s is good; machines that return or come later get it", mark)
	case v != r.latest():
		return fmt.Sprintf("%s of %s is later than %s, and takes its place", r.Mark(), r.rights.personOf(r.latest().signer), mark.Version)
	case v.state == Unproven:
		return fmt.Sprintf("%s is published, and not proved yet; fleet release ls shows its state", mark)
	case good == nil:
		return fmt.Sprintf("%s %s, and %s has no good version", mark, StateWords(v.state), r.Name)
	case v.batch != nil && v.batch.Counts.Succeeded > 0:
		return fmt.Sprintf("%s %s, but some machines have it; to return them to %s: fleet release back %s", mark, StateWords(v.state), good.Version, r.Name)
	}
	return fmt.Sprintf("%s %s; machines that return or come later get %s", mark, StateWords(v.state), good.Version)
}

// StateWords returns the words that follow a version in a sentence about its state.
func StateWords(state string) string {
	switch state {
	case Failed:
		return "has failed"
	case Cancelled:
		return "was cancelled"
	case Unproven:
		return "is not proved yet"
	}
	return "is " + state
}
