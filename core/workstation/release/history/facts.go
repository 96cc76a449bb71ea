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

func (facts versionFacts) collect() stateInputs {
	f := stateInputs{
		needsNoProof:        !facts.revision.NeedsProvingBatch(),
		canariesSucceeded:   facts.provedAtPlane() || facts.provedByJob(),
		verdictSaysGood:     facts.revision.MemberVerdict.hasState(Good),
		verdictEndState:     facts.verdictEndState(),
		planeLacksSuccesses: facts.planeLacksBatch() || facts.Batch.Counts.Succeeded == 0,
		seemsOnceGood:       facts.seemsOnceGood(),
	}

	if verdict := facts.revision.MemberVerdict; verdict != nil {
		f.declaredGoodByMember = verdict.Doc.DecidedGoodByMember && verdict.coversRound(facts.retryRound())
		f.verdictSignerStillFull = facts.release.TrustOf(verdict.Signer) == TrustFull
	}

	proved := f.wasEverGood()
	f.machinesSignedFailure = facts.machinesSignedFailure(proved)
	f.unconfirmedFailOrCancel = facts.unconfirmedFailOrCancel(proved)
	if proved {
		f.endVerdictMissing = facts.endVerdictMissing()
	} else {
		f.legacyJobEndState = facts.legacyJobEndState()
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
func (facts versionFacts) provedAtPlane() bool {
	needed := facts.revision.SuccessesNeeded()
	if facts.retryRound() > 0 && facts.ProvingOrderCount > 0 {
		needed = min(needed, facts.ProvingOrderCount) // a retry can have fewer orders than the version has canaries
	}
	return facts.SignedResults.Successes() >= needed
}

// provedByJob reports whether the verdict of the publishing job contains enough signed successes to make the version
// good. It returns false if a member has marked the same round of the batch, or a later round, as failed or cancelled.
func (facts versionFacts) provedByJob() bool {
	if facts.JobVerdictResults.Successes() < facts.revision.SuccessesNeeded() {
		return false
	}
	overruled := facts.memberSignedFailOrCancel() && facts.revision.MemberVerdict.coversRound(facts.revision.JobVerdict.Doc.BatchRound)
	return !overruled
}

// memberSignedFailOrCancel reports whether a member's verdict says that the version failed or was cancelled, in any round. It
// ignores a verdict whose key has since been limited, because that key can still write to the depot, and may have
// backdated the verdict.
func (facts versionFacts) memberSignedFailOrCancel() bool {
	return facts.revision.MemberVerdict.isFailedOrCancelled() && !facts.release.Rights.WasDemoted(facts.revision.MemberVerdict.Signer)
}

func (facts versionFacts) verdictEndState() string {
	retried := !facts.revision.MemberVerdict.coversRound(facts.retryRound())
	if facts.planeLacksBatch() {
		retried = facts.provedByJob() // only the job's verdict can still show a retry
	}
	if !facts.memberSignedFailOrCancel() || retried {
		return ""
	}
	return facts.revision.MemberVerdict.Doc.State
}

// jobReportsFailOrCancel reports whether the job's verdict says that the latest round failed or was cancelled.
func (facts versionFacts) jobReportsFailOrCancel() bool {
	round := facts.retryRound()
	if facts.revision.MemberVerdict.hasState(Good) {
		round = max(round, facts.revision.MemberVerdict.Doc.BatchRound)
	}
	return facts.revision.JobVerdict.isFailedOrCancelled() && facts.revision.JobVerdict.coversRound(round)
}

// planeReportsFailure reports whether failures have stopped the batch, or the batch has ended with nothing but failures.
func (facts versionFacts) planeReportsFailure(proved bool) bool {
	switch {
	case facts.planeLacksBatch():
		return false
	case facts.Batch.State == wire.BatchFailed:
		return true
	case proved: // the plane may have forgotten the successes
		return false
	}
	return facts.Batch.State == wire.BatchDone && facts.Batch.Counts.Succeeded == 0 && facts.PlaneReportsAnyFailure
}

// machinesSignedFailure reports whether the job or the plane says that the version failed, and results that machines signed
// confirm it.
func (facts versionFacts) machinesSignedFailure(proved bool) bool {
	if facts.jobReportsFailOrCancel() && facts.revision.isFailedBy(facts.JobVerdictResults, facts.revision.JobVerdict.Doc.BatchRound, proved) {
		return true
	}
	return facts.planeReportsFailure(proved) && facts.revision.isFailedBy(facts.SignedResults, facts.retryRound(), proved)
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

func (facts versionFacts) unconfirmedFailOrCancel(proved bool) bool {
	endedByNarrowedKey := facts.revision.MemberVerdict.isFailedOrCancelled() && !facts.memberSignedFailOrCancel()
	switch {
	case endedByNarrowedKey && facts.revision.MemberVerdict.coversRound(facts.retryRound()):
		return true
	case facts.planeLacksBatch():
		return facts.jobReportsFailOrCancel()
	}
	return facts.Batch.State == wire.BatchCancelled || facts.planeReportsFailure(proved)
}

// legacyJobEndState returns Failed or Cancelled if the publishing job's verdict says so and the plane no longer has the batch,
// and otherwise "". It applies only to versions without rings, because older versions of fleet stored no results in a
// job's verdict, so there is nothing to verify.
func (facts versionFacts) legacyJobEndState() string {
	if !facts.revision.UsesRings && facts.planeLacksBatch() && facts.jobReportsFailOrCancel() {
		return facts.revision.JobVerdict.Doc.State
	}
	return ""
}

func (facts versionFacts) endVerdictMissing() bool {
	if !facts.planeLacksBatch() || facts.jobReportsFailOrCancel() {
		return false // the batch or the job's verdict shows what has happened
	}

	lastVerdict := LaterTime(facts.revision.MemberVerdict.signedAt(), facts.revision.JobVerdict.signedAt()).UnixMilli()
	for _, other := range facts.release.Revisions {
		if other.Number <= lastVerdict {
			break
		}
		if len(other.EndedRevisions) > 0 && slices.Contains(other.EndedRevisions, facts.revision.Number) && facts.trustsEndedListOf(other.Signer) {
			return true
		}
	}

	return false
}

// trustsEndedListOf reports whether to believe a revision that this key signed, when its EndedRevisions field says that
// vf.v failed or was cancelled. A member may say that about any version, but a job only about its own. Otherwise a job
// could block other users' versions.
func (facts versionFacts) trustsEndedListOf(signer string) bool {
	isMember := facts.release.Rights.HadFullAccess(signer) && !facts.release.Rights.WasDemoted(signer)
	return isMember || signer == facts.revision.Signer
}

func (facts versionFacts) seemsOnceGood() bool {
	v := facts.revision
	namesAsGood := func(other *Revision) bool { return other.LastGoodNumber == v.Number }
	switch {
	case facts.memberSignedFailOrCancel(): // the version is being retried, and needs new proof anyway
		return false
	case v.MemberVerdict.hasState(Good), v.JobVerdict.hasState(Good), slices.ContainsFunc(facts.release.Revisions, namesAsGood):
		return true
	case facts.planeLacksBatch():
		return facts.installedCount() > 0
	case v.PromotesNumber != 0: // the pilots already had the version, so installations say nothing about its promotion
		return false
	}

	// After a retry, the plane no longer shows the earlier round's results. Members and jobs store a verdict before
	// they retry, but a user with only a token cannot, so installed machines may be the only sign that it was good.
	unrecordedRetry := facts.retryRound() > 0 && v.JobVerdict == nil
	return unrecordedRetry && !facts.PlaneReportsAnySuccess && facts.installedCount() >= v.SuccessesNeeded()
}

// installedCount counts the machines that have the version.
func (facts versionFacts) installedCount() int {
	mark := facts.revision.Mark()
	return len(Filter(facts.release.TeamMachines, func(m *Machine) bool { return m.InstalledVersion(mark.Name).Number == mark.Number }))
}
