package history

import (
	"slices"

	"fleet.example/fleet/core/protocol/wire"
)

// stateInputs holds the observations that decide a version's state. This file collects them, and decideState applies the
// rules.
type stateInputs struct {
	needsNoProof bool // the revision has no orders that could prove it

	// These two come from results that machines signed.
	canariesSucceeded bool
	failureSigned     bool // a canary failed, or --max-failed machines did

	// These come from the verdict of someone who was a full member, and who may have left the team since.
	recordedGood     bool
	recordedEndState string // Failed or Cancelled, unless a retry has followed; otherwise ""
	keptByMember     bool   // with fleet release keep, and no retry has followed
	recorderIsMember bool   // the signer is still a full member

	// These are only indications: no signed result or member's verdict confirms them.
	resultsForgotten  bool   // the plane no longer has a successful result
	endReported       bool   // the plane, a job or a key that is now limited says that it failed or was cancelled
	legacyJobEndState string // Failed or Cancelled, if a job that records no results is the only witness; otherwise ""
	endVerdictMissing bool   // a later revision lists the version as ended, and the depot lacks that verdict
	seemsProved       bool   // a verdict, a later revision or the machines suggest that the version was good
}

// wasProved reports whether the version was good at some time.
func (f stateInputs) wasProved() bool { return f.canariesSucceeded || f.recordedGood }

// versionFacts collects the facts about one version.
type versionFacts struct {
	Evidence
	r *Release
	v *Revision
}

func (vf versionFacts) collect() stateInputs {
	f := stateInputs{
		needsNoProof:      !vf.v.HasBatch(),
		canariesSucceeded: vf.provedAtPlane() || vf.provedByJob(),
		recordedGood:      vf.v.Verdict.hasState(Good),
		recordedEndState:  vf.recordedEndState(),
		resultsForgotten:  vf.batchForgotten() || vf.Batch.Counts.Succeeded == 0,
		seemsProved:       vf.seemsProved(),
	}

	if verdict := vf.v.Verdict; verdict != nil {
		f.keptByMember = verdict.Doc.Decided && verdict.coversRound(vf.round())
		f.recorderIsMember = vf.r.TrustOf(verdict.Signer) == TrustFull
	}

	proved := f.wasProved()
	f.failureSigned = vf.failureSigned(proved)
	f.endReported = vf.endReported(proved)
	if proved {
		f.endVerdictMissing = vf.endVerdictMissing()
	} else {
		f.legacyJobEndState = vf.legacyJobEndState()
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
func (vf versionFacts) provedAtPlane() bool {
	needed := vf.v.SuccessesNeeded()
	if vf.round() > 0 && vf.ProvingOrderCount > 0 {
		needed = min(needed, vf.ProvingOrderCount) // a retry can have fewer orders than the version has canaries
	}
	return vf.SignedResults.Successes() >= needed
}

// provedByJob reports whether the verdict of the publishing job contains enough signed successes to make the version
// good. It returns false if a member has marked the same round of the batch, or a later round, as failed or cancelled.
func (vf versionFacts) provedByJob() bool {
	if vf.JobResults.Successes() < vf.v.SuccessesNeeded() {
		return false
	}
	overruled := vf.memberRecordedEnd() && vf.v.Verdict.coversRound(vf.v.JobVerdict.Doc.Round)
	return !overruled
}

// memberRecordedEnd reports whether a member's verdict says that the version failed or was cancelled, in any round. It
// ignores a verdict whose key has since been limited, because that key can still write to the depot, and may have
// backdated the verdict.
func (vf versionFacts) memberRecordedEnd() bool {
	return vf.v.Verdict.isFailedOrCancelled() && !vf.r.Rights.WasDemoted(vf.v.Verdict.Signer)
}

func (vf versionFacts) recordedEndState() string {
	retried := !vf.v.Verdict.coversRound(vf.round())
	if vf.batchForgotten() {
		retried = vf.provedByJob() // only the job's verdict can still show a retry
	}
	if !vf.memberRecordedEnd() || retried {
		return ""
	}
	return vf.v.Verdict.Doc.State
}

// jobReportsEnd reports whether the job's verdict says that the latest round failed or was cancelled.
func (vf versionFacts) jobReportsEnd() bool {
	round := vf.round()
	if vf.v.Verdict.hasState(Good) {
		round = max(round, vf.v.Verdict.Doc.Round)
	}
	return vf.v.JobVerdict.isFailedOrCancelled() && vf.v.JobVerdict.coversRound(round)
}

// planeReportsFailure reports whether failures have stopped the batch, or the batch has ended with nothing but failures.
func (vf versionFacts) planeReportsFailure(proved bool) bool {
	switch {
	case vf.batchForgotten():
		return false
	case vf.Batch.State == wire.BatchFailed:
		return true
	case proved: // the plane may have forgotten the successes
		return false
	}
	return vf.Batch.State == wire.BatchDone && vf.Batch.Counts.Succeeded == 0 && vf.PlaneReportsFailure
}

// failureSigned reports whether the job or the plane says that the version failed, and results that machines signed
// confirm it.
func (vf versionFacts) failureSigned(proved bool) bool {
	if vf.jobReportsEnd() && vf.v.isFailedBy(vf.JobResults, vf.v.JobVerdict.Doc.Round, proved) {
		return true
	}
	return vf.planeReportsFailure(proved) && vf.v.isFailedBy(vf.SignedResults, vf.round(), proved)
}

// isFailedBy reports whether the signed results of one round mean that the version failed. Until the canaries succeed,
// one failure is enough. After that, it takes the --max-failed that the author signed.
func (v *Revision) isFailedBy(signed Results, round int, proved bool) bool {
	retriesCanaries := round > 0 && signed.Successes() < v.Canary
	if !proved || retriesCanaries {
		return signed.Failures() > 0 // one failed canary is enough
	}
	return v.FailureLimit() > 0 && signed.Failures() >= v.FailureLimit()
}

func (vf versionFacts) endReported(proved bool) bool {
	endedByNarrowedKey := vf.v.Verdict.isFailedOrCancelled() && !vf.memberRecordedEnd()
	switch {
	case endedByNarrowedKey && vf.v.Verdict.coversRound(vf.round()):
		return true
	case vf.batchForgotten():
		return vf.jobReportsEnd()
	}
	return vf.Batch.State == wire.BatchCancelled || vf.planeReportsFailure(proved)
}

// legacyJobEndState returns Failed or Cancelled if the publishing job's verdict says so and the plane no longer has the batch,
// and otherwise "". It applies only to versions without rings, because older versions of fleet stored no results in a
// job's verdict, so there is nothing to verify.
func (vf versionFacts) legacyJobEndState() string {
	if !vf.v.Rings && vf.batchForgotten() && vf.jobReportsEnd() {
		return vf.v.JobVerdict.Doc.State
	}
	return ""
}

func (vf versionFacts) endVerdictMissing() bool {
	if !vf.batchForgotten() || vf.jobReportsEnd() {
		return false // the batch or the job's verdict shows what has happened
	}

	lastVerdict := LaterTime(vf.v.Verdict.signedAt(), vf.v.JobVerdict.signedAt()).UnixMilli()
	for _, other := range vf.r.Revisions {
		if other.Number <= lastVerdict {
			break
		}
		if len(other.Ended) > 0 && slices.Contains(other.Ended, vf.v.Number) && vf.mayReportEnd(other.Signer) {
			return true
		}
	}

	return false
}

// mayReportEnd reports whether to believe a revision that this key signed, when its Ended field says that vf.v failed or
// was cancelled. A member may say that about any version, but a job only about its own. Otherwise a job could block
// other users' versions.
func (vf versionFacts) mayReportEnd(signer string) bool {
	isMember := vf.r.Rights.HadFullAccess(signer) && !vf.r.Rights.WasDemoted(signer)
	return isMember || signer == vf.v.Signer
}

func (vf versionFacts) seemsProved() bool {
	v := vf.v
	namesAsGood := func(other *Revision) bool { return other.LastGood == v.Number }
	switch {
	case vf.memberRecordedEnd(): // the version is being retried, and needs new proof anyway
		return false
	case v.Verdict.hasState(Good), v.JobVerdict.hasState(Good), slices.ContainsFunc(vf.r.Revisions, namesAsGood):
		return true
	case vf.batchForgotten():
		return vf.installedCount() > 0
	case v.Promotes != 0: // the pilots already had the version, so installations say nothing about its promotion
		return false
	}

	// After a retry, the plane no longer shows the earlier round's results. Members and jobs store a verdict before
	// they retry, but a user with only a token cannot, so installed machines may be the only sign that it was good.
	unrecordedRetry := vf.round() > 0 && v.JobVerdict == nil
	return unrecordedRetry && !vf.PlaneReportsSuccess && vf.installedCount() >= v.SuccessesNeeded()
}

// installedCount counts the machines that have the version.
func (vf versionFacts) installedCount() int {
	mark := vf.v.Mark()
	return len(Filter(vf.r.Machines, func(m *Machine) bool { return m.Installed(mark.Name).Number == mark.Number }))
}
