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
	canariesSucceeded     bool
	machinesSignedFailure bool // a canary failed, or --max-failed machines did

	// These come from the verdict of someone who was a full member, and who may have left the team since.
	verdictSaysGood        bool
	verdictEndState        string // Failed or Cancelled, unless a retry has followed; otherwise ""
	declaredGoodByMember   bool   // with fleet release keep, and no retry has followed
	verdictSignerStillFull bool   // the signer is still a full member

	// These are only indications: no signed result or member's verdict confirms them.
	planeLacksSuccesses     bool   // the plane no longer has a successful result
	unconfirmedFailOrCancel bool   // the plane, a job or a key that is now limited says that it failed or was cancelled
	legacyJobEndState       string // Failed or Cancelled, if a job that records no results is the only witness; otherwise ""
	endVerdictMissing       bool   // a later revision lists the version as ended, and the depot lacks that verdict
	seemsOnceGood           bool   // a verdict, a later revision or the machines suggest that the version was good
}

// wasEverGood reports whether the version was good at some time.
func (i stateInputs) wasEverGood() bool { return i.canariesSucceeded || i.verdictSaysGood }

// versionFacts collects the facts about one version.
type versionFacts struct {
	Evidence
	release  *Release
	revision *Revision
}

func (vf versionFacts) collect() stateInputs {
	f := stateInputs{
		needsNoProof:        !vf.revision.NeedsProvingBatch(),
		canariesSucceeded:   vf.provedAtPlane() || vf.provedByJob(),
		verdictSaysGood:     vf.revision.MemberVerdict.hasState(Good),
		verdictEndState:     vf.verdictEndState(),
		planeLacksSuccesses: vf.planeLacksBatch() || vf.Batch.Counts.Succeeded == 0,
		seemsOnceGood:       vf.seemsOnceGood(),
	}

	if verdict := vf.revision.MemberVerdict; verdict != nil {
		f.declaredGoodByMember = verdict.Doc.DecidedGoodByMember && verdict.coversRound(vf.retryRound())
		f.verdictSignerStillFull = vf.release.TrustOf(verdict.Signer) == TrustFull
	}

	proved := f.wasEverGood()
	f.machinesSignedFailure = vf.machinesSignedFailure(proved)
	f.unconfirmedFailOrCancel = vf.unconfirmedFailOrCancel(proved)
	if proved {
		f.endVerdictMissing = vf.endVerdictMissing()
	} else {
		f.legacyJobEndState = vf.legacyJobEndState()
	}

	return f
}

func (e Evidence) planeLacksBatch() bool { return e.Batch == nil }

// retryRound returns how often the batch was retried, as far as the plane knows.
func (e Evidence) retryRound() int {
	if e.planeLacksBatch() {
		return 0
	}
	return e.Batch.Round
}

// provedAtPlane reports whether enough of the results that the plane holds are successes signed by machines.
func (vf versionFacts) provedAtPlane() bool {
	needed := vf.revision.SuccessesNeeded()
	if vf.retryRound() > 0 && vf.ProvingOrderCount > 0 {
		needed = min(needed, vf.ProvingOrderCount) // a retry can have fewer orders than the version has canaries
	}
	return vf.SignedResults.Successes() >= needed
}

// provedByJob reports whether the verdict of the publishing job contains enough signed successes to make the version
// good. It returns false if a member has marked the same round of the batch, or a later round, as failed or cancelled.
func (vf versionFacts) provedByJob() bool {
	if vf.JobVerdictResults.Successes() < vf.revision.SuccessesNeeded() {
		return false
	}
	overruled := vf.memberSignedFailOrCancel() && vf.revision.MemberVerdict.coversRound(vf.revision.JobVerdict.Doc.BatchRound)
	return !overruled
}

// memberSignedFailOrCancel reports whether a member's verdict says that the version failed or was cancelled, in any round. It
// ignores a verdict whose key has since been limited, because that key can still write to the depot, and may have
// backdated the verdict.
func (vf versionFacts) memberSignedFailOrCancel() bool {
	return vf.revision.MemberVerdict.isFailedOrCancelled() && !vf.release.Rights.WasDemoted(vf.revision.MemberVerdict.Signer)
}

func (vf versionFacts) verdictEndState() string {
	retried := !vf.revision.MemberVerdict.coversRound(vf.retryRound())
	if vf.planeLacksBatch() {
		retried = vf.provedByJob() // only the job's verdict can still show a retry
	}
	if !vf.memberSignedFailOrCancel() || retried {
		return ""
	}
	return vf.revision.MemberVerdict.Doc.State
}

// jobReportsFailOrCancel reports whether the job's verdict says that the latest round failed or was cancelled.
func (vf versionFacts) jobReportsFailOrCancel() bool {
	round := vf.retryRound()
	if vf.revision.MemberVerdict.hasState(Good) {
		round = max(round, vf.revision.MemberVerdict.Doc.BatchRound)
	}
	return vf.revision.JobVerdict.isFailedOrCancelled() && vf.revision.JobVerdict.coversRound(round)
}

// planeReportsFailure reports whether failures have stopped the batch, or the batch has ended with nothing but failures.
func (vf versionFacts) planeReportsFailure(proved bool) bool {
	switch {
	case vf.planeLacksBatch():
		return false
	case vf.Batch.State == wire.BatchFailed:
		return true
	case proved: // the plane may have forgotten the successes
		return false
	}
	return vf.Batch.State == wire.BatchDone && vf.Batch.Counts.Succeeded == 0 && vf.PlaneReportsAnyFailure
}

// machinesSignedFailure reports whether the job or the plane says that the version failed, and results that machines signed
// confirm it.
func (vf versionFacts) machinesSignedFailure(proved bool) bool {
	if vf.jobReportsFailOrCancel() && vf.revision.isFailedBy(vf.JobVerdictResults, vf.revision.JobVerdict.Doc.BatchRound, proved) {
		return true
	}
	return vf.planeReportsFailure(proved) && vf.revision.isFailedBy(vf.SignedResults, vf.retryRound(), proved)
}

// isFailedBy reports whether the signed results of one round mean that the version failed. Until the canaries succeed,
// one failure is enough. After that, it takes the --max-failed that the author signed.
func (r *Revision) isFailedBy(signed Results, round int, proved bool) bool {
	retriesCanaries := round > 0 && signed.Successes() < r.CanaryCount
	if !proved || retriesCanaries {
		return signed.Failures() > 0 // one failed canary is enough
	}
	return r.FailureLimit() > 0 && signed.Failures() >= r.FailureLimit()
}

func (vf versionFacts) unconfirmedFailOrCancel(proved bool) bool {
	endedByNarrowedKey := vf.revision.MemberVerdict.isFailedOrCancelled() && !vf.memberSignedFailOrCancel()
	switch {
	case endedByNarrowedKey && vf.revision.MemberVerdict.coversRound(vf.retryRound()):
		return true
	case vf.planeLacksBatch():
		return vf.jobReportsFailOrCancel()
	}
	return vf.Batch.State == wire.BatchCancelled || vf.planeReportsFailure(proved)
}

// legacyJobEndState returns Failed or Cancelled if the publishing job's verdict says so and the plane no longer has the batch,
// and otherwise "". It applies only to versions without rings, because older versions of fleet stored no results in a
// job's verdict, so there is nothing to verify.
func (vf versionFacts) legacyJobEndState() string {
	if !vf.revision.UsesRings && vf.planeLacksBatch() && vf.jobReportsFailOrCancel() {
		return vf.revision.JobVerdict.Doc.State
	}
	return ""
}

func (vf versionFacts) endVerdictMissing() bool {
	if !vf.planeLacksBatch() || vf.jobReportsFailOrCancel() {
		return false // the batch or the job's verdict shows what has happened
	}

	lastVerdict := LaterTime(vf.revision.MemberVerdict.signedAt(), vf.revision.JobVerdict.signedAt()).UnixMilli()
	for _, other := range vf.release.Revisions {
		if other.Number <= lastVerdict {
			break
		}
		if len(other.EndedRevisions) > 0 && slices.Contains(other.EndedRevisions, vf.revision.Number) && vf.trustsEndedListOf(other.Signer) {
			return true
		}
	}

	return false
}

// trustsEndedListOf reports whether to believe a revision that this key signed, when its EndedRevisions field says that
// vf.v failed or was cancelled. A member may say that about any version, but a job only about its own. Otherwise a job
// could block other users' versions.
func (vf versionFacts) trustsEndedListOf(signer string) bool {
	isMember := vf.release.Rights.HadFullAccess(signer) && !vf.release.Rights.WasDemoted(signer)
	return isMember || signer == vf.revision.Signer
}

func (vf versionFacts) seemsOnceGood() bool {
	v := vf.revision
	namesAsGood := func(other *Revision) bool { return other.LastGoodNumber == v.Number }
	switch {
	case vf.memberSignedFailOrCancel(): // the version is being retried, and needs new proof anyway
		return false
	case v.MemberVerdict.hasState(Good), v.JobVerdict.hasState(Good), slices.ContainsFunc(vf.release.Revisions, namesAsGood):
		return true
	case vf.planeLacksBatch():
		return vf.installedCount() > 0
	case v.PromotesNumber != 0: // the pilots already had the version, so installations say nothing about its promotion
		return false
	}

	// After a retry, the plane no longer shows the earlier round's results. Members and jobs store a verdict before
	// they retry, but a user with only a token cannot, so installed machines may be the only sign that it was good.
	unrecordedRetry := vf.retryRound() > 0 && v.JobVerdict == nil
	return unrecordedRetry && !vf.PlaneReportsAnySuccess && vf.installedCount() >= v.SuccessesNeeded()
}

// installedCount counts the machines that have the version.
func (vf versionFacts) installedCount() int {
	mark := vf.revision.Mark()
	return len(Filter(vf.release.TeamMachines, func(m *Machine) bool { return m.InstalledVersion(mark.Name).Number == mark.Number }))
}
