package history

import "fleet.example/fleet/core/protocol/wire"

// States of a version.
const (
	Good      = "good"      // its canaries have signed their success, and nothing has ended it
	Unproven  = "unproven"  // too few machines have succeeded so far
	Failed    = "failed"    // machines have signed its failure
	Cancelled = "cancelled" // a member has signed that it is not good
	Undecided = "undecided" // it appears to have ended, or to have been good, but no signature confirms that
)

// VersionStatus is the state of a version.
type VersionStatus struct {
	State string
	Batch *wire.Batch // nil if the plane does not have it
	// GoodOnlyByVerdictOf is the signer of the verdict, if the version is good only because of that verdict, and otherwise "".
	// The version is held unless that key is still a full member.
	GoodOnlyByVerdictOf string
	CanariesSucceeded   bool    // its canaries have succeeded, whatever has happened since
	SignedResults       Results // from the plane
}

// DecideStatus collects the facts about a version, and decides its state.
func (r *Release) DecideStatus(v *Revision, found Evidence) VersionStatus {
	f := versionFacts{found, r, v}.collect()
	state, vouched := decideState(f)
	status := VersionStatus{State: state, Batch: found.Batch, CanariesSucceeded: f.wasEverGood(), SignedResults: found.SignedResults}
	if vouched {
		status.GoodOnlyByVerdictOf = v.MemberVerdict.Signer
	}
	return status
}

// decideState implements the table of states in the package comment: the first rule that applies wins. "vouched" means
// that the version is good only because of a verdict, so it is held unless that verdict's signer is still a full
// member.
func decideState(f stateInputs) (state string, vouched bool) {
	switch {
	case f.needsNoProof:
		// 1. Only a full member can sign such a revision, and it installs nothing new.
		return Good, false

	case f.verdictEndState != "":
		// 2. The plane must not be able to revive a version that a member has ended.
		return f.verdictEndState, false

	case f.endVerdictMissing:
		// 3. The depot must not be able to revive a version by hiding the verdict that ended it.
		return Undecided, false

	case f.declaredGoodByMember:
		// 4. A member saw how this round ended, and ran fleet release keep anyway.
		return Good, true

	case f.machinesSignedFailure:
		// 5. Signed failures also end a version that was good.
		return Failed, false

	case f.legacyJobEndState != "":
		// 6. The version was never good, so believing the job cannot downgrade any machine.
		return f.legacyJobEndState, false

	case f.unconfirmedFailOrCancel:
		// 7. No signature confirms the report. Believing it would let anyone with a token downgrade machines by
		// cancelling a batch, but ignoring it could spread a bad version.
		return Undecided, false

	case f.canariesSucceeded:
		// 8. This is the usual way to become good.
		return Good, false

	case f.verdictSaysGood && f.verdictSignerStillFull:
		// 9. A member has verified the results, so the batch and the canaries are no longer needed.
		return Good, false

	case f.verdictSaysGood && f.planeLacksSuccesses:
		// 10. Nothing contradicts the former member, but an administrator must confirm the verdict.
		return Good, true

	case f.seemsOnceGood:
		// 11. The proof is lost. Calling the version unproven would give its machines an earlier version.
		return Undecided, false
	}

	// 12. The canaries have not finished.
	return Unproven, false
}

// PropagateStateToPromotions copies a version's state to its promotions if the version is not good, so that a promotion cannot
// spread a bad version. A promotion that has itself failed or been cancelled keeps that state.
func (r *Release) PropagateStateToPromotions() {
	for _, v := range r.Revisions {
		if v.promotesBadVersion() && !v.IsFailedOrCancelled() {
			v.VersionStatus = VersionStatus{State: v.PromotedVersion.State}
		}
	}
}

func (r *Revision) promotesBadVersion() bool {
	return r.PromotedVersion != nil && !IsGood(r.PromotedVersion)
}

// IsFailedOrCancelled reports whether the version has failed or was cancelled.
func (r *Revision) IsFailedOrCancelled() bool { return r.State == Failed || r.State == Cancelled }

// IsGood reports whether a revision has the state Good.
func IsGood(v *Revision) bool { return v.State == Good }

// LastGood returns the good version with the highest number, or nil.
func (r *Release) LastGood() *Revision { return Find(r.VersionsAndPromotions(), IsGood) }

// CanBeDeclaredGood reports whether a member may declare an undecided version good with fleet release keep. That is not allowed
// if the version appears to have failed or been cancelled before its canaries succeeded.
func (r *Revision) CanBeDeclaredGood() bool {
	switch {
	case r.CanariesSucceeded:
		return true
	case r.JobVerdict.isFailedOrCancelled(), r.MemberVerdict.isFailedOrCancelled(): // it ended before its canaries had succeeded
		return false
	case r.Batch == nil: // no evidence is left, so only the member can know
		return true
	}
	stopped := r.Batch.State == wire.BatchCancelled || r.Batch.State == wire.BatchFailed
	return !stopped && r.Batch.Counts.Failed == 0
}

// CheckNotHeldOrUndecided returns an error if a version is held or undecided, so that fleet must not install it on more machines.
func (r *Release) CheckNotHeldOrUndecided(v *Revision) error {
	if err := r.CheckNotHeld(v); err != nil {
		return err
	}
	if v.State == Undecided {
		return UndecidedError(v)
	}
	return nil
}

// IsAborted reports whether fleet release back stopped the version's rollout and marked it as failed or cancelled.
func (r *Revision) IsAborted() bool {
	return r.IsFailedOrCancelled() && r.MemberVerdict != nil && r.MemberVerdict.Doc.AbortedByRollback
}

// EachNeedingBatchLookup yields, newest first, the revisions whose batches fleet must look up at the plane. To save requests, it
// skips a revision that was published with rings once two newer revisions of the same ring are good, because stored
// verdicts are enough for such an old one. It never skips a revision that has a batch and is unproven or undecided.
//
// The caller may change the state of the revision that it was just given, and the new state then counts.
func (r *Release) EachNeedingBatchLookup(yield func(*Revision) bool) {
	goodInRing := map[string]int{}
	for _, v := range r.Revisions {
		isDecided := v.State != Undecided && v.State != Unproven
		isOld := v.UsesRings && goodInRing[r.ringKey(v)] >= 2 && isDecided
		if v.NeedsProvingBatch() && !isOld && !yield(v) {
			return
		}
		if v.State == Good {
			goodInRing[r.ringKey(v)]++
		}
	}
}
