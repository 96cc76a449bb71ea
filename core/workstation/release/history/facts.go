package history

import (
	"slices"

	"fleet.example/fleet/core/protocol/wire"
)

// facts holds the observations that decide a version's state. This file collects them, and decideState applies the
// rules.
type facts struct {
	needsNoProof bool // the revision has no orders that could prove it

	// These two come from results that machines signed.
	canariesSucceeded bool
	failureSigned     bool // a canary failed, or --max-failed machines did

	// These come from the verdict of someone who was a full member, and who may have left the team since.
	recordedGood     bool
	recordedEnd      string // Failed or Cancelled, unless a retry has followed; otherwise ""
	keptByMember     bool   // with fleet release keep, and no retry has followed
	recorderIsMember bool   // the signer is still a full member

	// These are only indications: no signed result or member's verdict confirms them.
	resultsForgotten bool   // the plane no longer has a successful result
	endReported      bool   // the plane, a job or a key that is now limited says that it failed or was cancelled
	oldJobEnd        string // Failed or Cancelled, if a job that records no results is the only witness; otherwise ""
	endHidden        bool   // a later revision lists the version as ended, and the depot lacks that verdict
	seemsProved      bool   // a verdict, a later revision or the machines suggest that the version was good
}

// wasProved reports whether the version was good at some time.
func (f facts) wasProved() bool { return f.canariesSucceeded || f.recordedGood }

// inquiry collects the facts about one version.
type inquiry struct {
	Evidence
	r *Release
	v *Revision
}

func (q inquiry) facts() facts {
	f := facts{
		needsNoProof:      !q.v.HasBatch(),
		canariesSucceeded: q.provedAtPlane() || q.provedByJob(),
		recordedGood:      q.v.Verdict.says(Good),
		recordedEnd:       q.recordedEnd(),
		resultsForgotten:  q.batchForgotten() || q.Batch.Counts.Succeeded == 0,
		seemsProved:       q.seemsProved(),
	}

	if verdict := q.v.Verdict; verdict != nil {
		f.keptByMember = verdict.Doc.Decided && verdict.covers(q.round())
		f.recorderIsMember = q.r.TrustOf(verdict.Signer) == Full
	}

	proved := f.wasProved()
	f.failureSigned = q.failureSigned(proved)
	f.endReported = q.endReported(proved)
	if proved {
		f.endHidden = q.endHidden()
	} else {
		f.oldJobEnd = q.oldJobEnd()
	}

	return f
}

func (e Evidence) batchForgotten() bool { return e.Batch == nil }

// round returns how often the batch was retried, as far as the plane knows.
func (e Evidence) round() int {
	if e.batchForgotten() {
		return 0
	}
	return e.Batch.Round
}

// provedAtPlane reports whether enough of the results that the plane holds are successes signed by machines.
func (q inquiry) provedAtPlane() bool {
	needed := q.v.ProofsNeeded()
	if q.round() > 0 && q.Orders > 0 {
		needed = min(needed, q.Orders) // a retry can have fewer orders than the version has canaries
	}
	return q.Signed.Successes() >= needed
}

// provedByJob reports whether the verdict of the publishing job contains enough signed successes to make the version
// good. It returns false if a member has marked the same round of the batch, or a later round, as failed or cancelled.
func (q inquiry) provedByJob() bool {
	if q.Claimed.Successes() < q.v.ProofsNeeded() {
		return false
	}
	overruled := q.memberHasEnded() && q.v.Verdict.covers(q.v.Claim.Doc.Round)
	return !overruled
}

// memberHasEnded reports whether a member's verdict says that the version failed or was cancelled, in any round. It
// ignores a verdict whose key has since been limited, because that key can still write to the depot, and may have
// backdated the verdict.
func (q inquiry) memberHasEnded() bool {
	return q.v.Verdict.saysEnded() && !q.r.Rights.WasNarrowed(q.v.Verdict.Signer)
}

func (q inquiry) recordedEnd() string {
	retried := !q.v.Verdict.covers(q.round())
	if q.batchForgotten() {
		retried = q.provedByJob() // only the job's verdict can still show a retry
	}
	if !q.memberHasEnded() || retried {
		return ""
	}
	return q.v.Verdict.Doc.State
}

// jobReportsEnd reports whether the job's verdict says that the latest round failed or was cancelled.
func (q inquiry) jobReportsEnd() bool {
	round := q.round()
	if q.v.Verdict.says(Good) {
		round = max(round, q.v.Verdict.Doc.Round)
	}
	return q.v.Claim.saysEnded() && q.v.Claim.covers(round)
}

// planeReportsFailure reports whether failures have stopped the batch, or the batch has ended with nothing but failures.
func (q inquiry) planeReportsFailure(proved bool) bool {
	switch {
	case q.batchForgotten():
		return false
	case q.Batch.State == wire.BatchFailed:
		return true
	case proved: // the plane may have forgotten the successes
		return false
	}
	return q.Batch.State == wire.BatchDone && q.Batch.Counts.Succeeded == 0 && q.Failure
}

// failureSigned reports whether the job or the plane says that the version failed, and results that machines signed
// confirm it.
func (q inquiry) failureSigned(proved bool) bool {
	if q.jobReportsEnd() && q.v.isEndedBy(q.Claimed, q.v.Claim.Doc.Round, proved) {
		return true
	}
	return q.planeReportsFailure(proved) && q.v.isEndedBy(q.Signed, q.round(), proved)
}

// isEndedBy reports whether the signed results of one round mean that the version failed. Until the canaries succeed,
// one failure is enough. After that, it takes the --max-failed that the author signed.
func (v *Revision) isEndedBy(signed Results, round int, proved bool) bool {
	retriesCanaries := round > 0 && signed.Successes() < v.Canary
	if !proved || retriesCanaries {
		return signed.Failures() > 0 // one failed canary is enough
	}
	return v.FailureLimit() > 0 && signed.Failures() >= v.FailureLimit()
}

func (q inquiry) endReported(proved bool) bool {
	endedByNarrowedKey := q.v.Verdict.saysEnded() && !q.memberHasEnded()
	switch {
	case endedByNarrowedKey && q.v.Verdict.covers(q.round()):
		return true
	case q.batchForgotten():
		return q.jobReportsEnd()
	}
	return q.Batch.State == wire.BatchCancelled || q.planeReportsFailure(proved)
}

// oldJobEnd returns Failed or Cancelled if the publishing job's verdict says so and the plane no longer has the batch,
// and otherwise "". It applies only to versions without rings, because older versions of fleet stored no results in a
// job's verdict, so there is nothing to verify.
func (q inquiry) oldJobEnd() string {
	if !q.v.Rings && q.batchForgotten() && q.jobReportsEnd() {
		return q.v.Claim.Doc.State
	}
	return ""
}

func (q inquiry) endHidden() bool {
	if !q.batchForgotten() || q.jobReportsEnd() {
		return false // the batch or the job's verdict shows what has happened
	}

	lastVerdict := Later(q.v.Verdict.signedAt(), q.v.Claim.signedAt()).UnixMilli()
	for _, other := range q.r.Revisions {
		if other.Number <= lastVerdict {
			break
		}
		if len(other.Ended) > 0 && slices.Contains(other.Ended, q.v.Number) && q.mayReportEnd(other.Signer) {
			return true
		}
	}

	return false
}

// mayReportEnd reports whether to believe a revision that this key signed, when its Ended field says that q.v failed or
// was cancelled. A member may say that about any version, but a job only about its own. Otherwise a job could block
// other users' versions.
func (q inquiry) mayReportEnd(signer string) bool {
	isMember := q.r.Rights.WasFull(signer) && !q.r.Rights.WasNarrowed(signer)
	return isMember || signer == q.v.Signer
}

func (q inquiry) seemsProved() bool {
	v := q.v
	namesAsGood := func(other *Revision) bool { return other.LastGood == v.Number }
	switch {
	case q.memberHasEnded(): // the version is being retried, and needs new proof anyway
		return false
	case v.Verdict.says(Good), v.Claim.says(Good), slices.ContainsFunc(q.r.Revisions, namesAsGood):
		return true
	case q.batchForgotten():
		return q.installations() > 0
	case v.Promotes != 0: // the pilots already had the version, so installations say nothing about its promotion
		return false
	}

	// After a retry, the plane no longer shows the earlier round's results. Members and jobs store a verdict before
	// they retry, but a user with only a token cannot, so installed machines may be the only sign that it was good.
	unrecordedRetry := q.round() > 0 && v.Claim == nil
	return unrecordedRetry && !q.Success && q.installations() >= v.ProofsNeeded()
}

// installations counts the machines that have the version.
func (q inquiry) installations() int {
	mark := q.v.Mark()
	return len(Filter(q.r.Machines, func(m *Machine) bool { return m.Installed(mark.Name).Number == mark.Number }))
}
