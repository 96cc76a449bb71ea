package release

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
)

// States of a version.
const (
	Good      = "good"      // its canaries have signed their success, and nothing has ended it
	Unproven  = "unproven"  // too few machines have succeeded so far
	Failed    = "failed"    // machines have signed its failure
	Cancelled = "cancelled" // a member has signed that it is not good
	Undecided = "undecided" // it seems to have ended, or to have been good, and no signature shows that
)

// judgement is the state of a version.
type judgement struct {
	state string
	batch *wire.Batch // nil if the plane does not have it
	// vouchedBy is the key whose verdict is the only evidence that the version is good, or "".
	vouchedBy string
	proved    bool    // its canaries have succeeded, whatever has happened since
	signed    results // from the plane
}

// results has verified results, at most one for each machine.
type results []signedResult

// maxResults limits the results in one verdict.
const maxResults = 4000

// add leaves out the failures that the plane or the depot can cause, because they say nothing about the version.
func (all *results) add(result signedResult) {
	known := slices.ContainsFunc(*all, func(other signedResult) bool { return other.Machine == result.Machine })
	if !known && result.Exit != wire.ExitPlaneUnreached && result.Exit != wire.ExitNotRun {
		*all = append(*all, result)
	}
}

func (all results) successes() (n int) {
	for _, result := range all {
		if result.Exit == 0 {
			n++
		}
	}
	return n
}

func (all results) failures() int { return len(all) - all.successes() }

// evidence is what the plane and a job have shown about a version. The last four fields are zero unless its orders were read.
type evidence struct {
	claimed results     // from Version.claim
	batch   *wire.Batch // nil if the plane does not have it
	orders  int         // how many orders could prove the version: see provingOrders
	signed  results     // of those orders
	success bool        // the plane says that one of those orders has succeeded
	failure bool        // the plane says that a machine has failed; the counts of a batch also include expired orders
}

func (v *Version) hasBatch() bool { return !v.removes() && !v.NewEntries && !v.NoOrders }

func (v *Version) proofsNeeded() int { return max(v.Canary, 1) }

// maxFailed prefers the body, because older programs leave the value out of the plain text.
func (v *Version) maxFailed() int {
	if v.body != nil {
		return v.body.Pacing.MaxFailed
	}
	return v.MaxFailed
}

// provingOrders returns the IDs of the orders whose results judge a version. After a retry, the canaries start again.
func (v *Version) provingOrders(round int) []string {
	ids := []string{batch.OrderID(v.batchID(), round)}
	ended := v.verdict != nil && v.verdict.doc.State != Good
	if v.Canary == 0 && v.maxFailed() == 0 && !ended { // the batch cannot fail, so a retry takes nothing back
		ids = append(ids, v.batchID())
	}
	return ids
}

// isEndedBy reports whether signed failures in one round end a version, by the pacing that its author has signed.
func (v *Version) isEndedBy(signed results, round int, proved bool) bool {
	failures := signed.failures()
	inCanaries := !proved || round > 0 && signed.successes() < v.Canary
	return failures > 0 && (inCanaries || v.maxFailed() > 0 && failures >= v.maxFailed())
}

// judge returns the state of a version. A retry begins a new round, which can mend what an earlier round has ended.
func (r *Release) judge(v *Version, found evidence) judgement {
	var verdict, claim signedDoc[verdictDoc]
	if v.verdict != nil {
		verdict = *v.verdict
	}
	if v.claim != nil {
		claim = *v.claim
	}
	var live wire.Batch
	if found.batch != nil {
		live = *found.batch
	}
	ended := verdict.signer != "" && verdict.doc.State != Good
	doubted := ended && r.rights.wasNarrowed(verdict.signer)
	ended = ended && !doubted
	saidGood := verdict.doc.State == Good
	successes := found.signed.successes()
	hasProofs := successes >= v.proofsNeeded() || live.Round > 0 && successes > 0 && successes == found.orders
	if found.claimed.successes() >= v.proofsNeeded() && (!ended || claim.doc.Round > verdict.doc.Round) {
		hasProofs = true
	}
	j := judgement{state: Unproven, batch: found.batch, proved: hasProofs || saidGood, signed: found.signed}
	decided := verdict.doc.Decided && live.Round <= verdict.doc.Round
	claimEnds := claim.signer != "" && claim.doc.State != Good && live.Round <= claim.doc.Round && !(saidGood && verdict.doc.Round > claim.doc.Round)
	allFailed := live.State == wire.BatchDone && live.Counts.Succeeded == 0 && found.failure && !j.proved
	saidFailed := live.State == wire.BatchFailed || allFailed
	switch {
	case !v.hasBatch():
		j.state = Good
	case ended && live.Round <= verdict.doc.Round && (found.batch != nil || !hasProofs):
		j.state = verdict.doc.State
	case found.batch == nil && j.proved && !claimEnds && r.hasEndedSince(v, later(verdict.doc.At, claim.doc.At)):
		j.state = Undecided
	case decided:
		j.state = Good
		j.vouchedBy = verdict.signer
	case claimEnds && v.isEndedBy(found.claimed, claim.doc.Round, j.proved), saidFailed && v.isEndedBy(found.signed, live.Round, j.proved):
		j.state = Failed
	case claimEnds && !v.Rings && !j.proved && found.batch == nil: // older programs record no results
		j.state = claim.doc.State
	case doubted && live.Round <= verdict.doc.Round, saidFailed, live.State == wire.BatchCancelled, claimEnds && found.batch == nil:
		j.state = Undecided
	case hasProofs, saidGood && r.trustOf(verdict.signer) == full:
		j.state = Good
	case saidGood && live.Counts.Succeeded == 0: // the plane forgets the earliest results first
		j.state = Good
		j.vouchedBy = verdict.signer
	case saidGood, !ended && r.wasGood(v, found):
		j.state = Undecided
	}
	return j
}

// wasGood reports whether there is a sign that a version has lost its proof. Without that sign, the depot could bring
// an earlier version back by hiding a verdict.
func (r *Release) wasGood(v *Version, found evidence) bool {
	if v.claim != nil && v.claim.doc.State == Good || find(r.versions, func(later *Version) bool { return later.LastGood == v.Number }) != nil {
		return true
	}
	having := len(keep(r.machines, func(m *machine) bool { return m.has(r.Name).Number == v.Mark().Number }))
	if found.batch == nil {
		return having > 0
	}
	// A new round hides the earlier results. A member records them first, and a mere token cannot.
	return found.batch.Round > 0 && !found.success && v.claim == nil && v.Promotes == 0 && having >= v.proofsNeeded()
}

// hasEndedSince reports whether a link that was signed after this time calls a version ended. Its verdict is then hidden.
// A job has that say only about its own versions.
func (r *Release) hasEndedSince(v *Version, at time.Time) bool {
	return find(r.versions, func(link *Version) bool {
		hasSay := link.signer == v.signer || r.rights.wasFull(link.signer) && !r.rights.wasNarrowed(link.signer)
		return hasSay && link.Number > at.UnixMilli() && slices.Contains(link.Ended, v.Number)
	}) != nil
}

// judgePromotions makes each promotion end with the version that it promotes.
func (r *Release) judgePromotions() {
	for _, v := range r.versions {
		if v.base != nil && v.base.state != Good && v.state != Failed && v.state != Cancelled {
			v.judgement = judgement{state: v.base.state}
		}
	}
}

func isGood(v *Version) bool { return v.state == Good }

// lastGood returns the good version with the highest number, or nil.
func (r *Release) lastGood() *Version { return find(r.history(), isGood) }

// needsVerdict reports whether signed results show something about a version that this key should record.
func (r *Release) needsVerdict(v *Version, own string) bool {
	followsBase := v.base != nil && v.base.state != Good
	if v.state != Good && v.state != Failed || v.vouchedBy != "" || !v.hasBatch() || followsBase {
		return false
	}
	if v.verdict != nil && v.verdict.doc.State == v.state && r.trustOf(v.verdict.signer) == full {
		return false
	}
	claimed := v.claim != nil && v.claim.doc.State == v.state && len(v.claim.doc.Results) > 0
	if r.trustOf(own) == full { // a member's word outlasts the machines that have signed
		return !claimed || v.state == Failed || slices.Contains(r.inForce(), v)
	}
	return own == v.signer && !claimed && len(v.signed) > 0
}

// CodeUndecided is the code of the error for a version that needs a member's decision.
const CodeUndecided = "release_undecided"

func undecidedError(v *Version) *fault.Error {
	if v.base != nil && v.base.state == Undecided {
		v = v.base
	}
	cause := "the proof of its state is lost"
	var steps []remedy.Step
	if v.canBeKept() {
		steps = append(steps, remedy.Fix("if it is good", "release", "keep", v.Release))
	}
	if live := v.batch; live != nil {
		name := v.Submitter + ":" + v.batchID()
		steps = append(steps,
			remedy.Fix("to try it again", "order", "retry", name, "--cancelled"),
			remedy.Remove("if it is not good", "order", "cancel", name).
				Destroying("the waiting orders of that version"),
		)
		if live.State == wire.BatchCancelled {
			cause = "its batch was cancelled without a member's signature"
		} else if live.State == wire.BatchFailed || live.Counts.Failed > 0 {
			cause = "its batch has failed, and no signed result shows that the version is the cause (the plane or the depot can cause the exit codes 69 and 125)"
		}
	}
	publish := "publish a new version"
	if len(steps) > 0 {
		publish = "or " + publish
	}
	return fault.New(fault.Refused, CodeUndecided, "%s needs a member's decision, because %s; until then, its machines catch up with no version", v.Mark(), cause).
		WithSteps(append(steps, remedy.Fix(publish))...)
}

// canBeKept reports whether a member may call an undecided version good. While the plane has the results, they must prove it.
func (v *Version) canBeKept() bool {
	if v.claim != nil && v.claim.doc.State != Good || v.verdict != nil && v.verdict.doc.State != Good {
		return v.proved
	}
	return v.proved || v.batch == nil || v.batch.State != wire.BatchCancelled && v.batch.State != wire.BatchFailed && v.batch.Counts.Failed == 0
}

// checkUsable returns an error unless machines may catch up with a version.
func (r *Release) checkUsable(v *Version) error {
	if err := r.checkNotHeld(v); err != nil || v.state != Undecided {
		return err
	}
	return undecidedError(v)
}

// fateOf says what has become of a version that a command has sent, or returns "". v is nil if it was removed.
func (r *Release) fateOf(mark wire.ReleaseMark, v *Version) string {
	good := slices.DeleteFunc(r.inForce(), func(v *Version) bool { return !isGood(v) })
	switch {
	case r.latest() == nil, !r.isComplete():
		return ""
	case !r.exists():
		return fmt.Sprintf("%s has removed %s in the meantime", r.rights.personOf(r.latest().signer), r.Name)
	case slices.Contains(good, v):
		return fmt.Sprintf("%s is good; the machines that it selects get it, also if they return or come later", mark)
	case v == nil, v != r.latest() && (v.state == Good || bytes.Equal(v.Scope, r.latest().Scope)):
		return fmt.Sprintf("%s of %s is later than %s, and takes its place", r.Mark(), r.rights.personOf(r.latest().signer), mark.Version)
	case v.state == Good:
		return fmt.Sprintf("%s is good, and its machines have later versions", mark)
	case v.state == Unproven:
		return fmt.Sprintf("%s is published, and not proved yet; fleet release ls shows its state", mark)
	case v.state == Undecided:
		return undecidedError(v).Msg + "; fleet release ls shows the choices"
	case len(good) == 0:
		return fmt.Sprintf("%s %s, and %s has no good version", mark, StateWords(v.state), r.Name)
	}
	what := mark.String()
	if v.Promotes != 0 {
		what = "the promotion of " + what
	}
	fallback := good[0].Version
	if len(good) > 1 {
		fallback = "their last good version"
	}
	switch {
	case slices.ContainsFunc(r.fallbacksOf(v), func(earlier *Version) bool { return !isGood(earlier) || r.checkAfterGaps(earlier) != nil }):
		return fmt.Sprintf("%s %s, and an earlier version is lost or undecided; a full member sees the next step with: fleet", what, StateWords(v.state))
	case v.batch != nil && v.batch.Counts.Succeeded > 0:
		return fmt.Sprintf("%s %s, but some machines have it; to return them to %s: fleet release back %s", what, StateWords(v.state), fallback, r.Name)
	}
	return fmt.Sprintf("%s %s; machines that return or come later get %s", what, StateWords(v.state), fallback)
}

// fallbacksOf returns the versions that the machines of an ended version should have. A job cannot read selections, so it
// gets all versions in force back to the last one of the same ring.
func (r *Release) fallbacksOf(ended *Version) (list []*Version) {
	all := r.candidates()
	for _, v := range r.inForce() {
		if ended.body == nil || slices.ContainsFunc(r.machines, func(m *machine) bool { return ended.selects(m) && all.assign(m).target == v }) {
			list = append(list, v)
		}
		if r.ringKey(v) == r.ringKey(ended) {
			break
		}
	}
	return list
}

// StateWords returns the words that follow a version in a sentence about its state.
func StateWords(state string) string {
	switch state {
	case Failed:
		return "has failed"
	case Cancelled:
		return "was cancelled"
	case Undecided:
		return "needs a decision"
	case Unproven:
		return "is not proved yet"
	}
	return "is " + state
}
