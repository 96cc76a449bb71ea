package history

import "fleet.example/fleet/core/protocol/wire"

// States of a version.
const (
	Good      = "good"      // its canaries have signed their success, and nothing has ended it
	Unproven  = "unproven"  // too few machines have succeeded so far
	Failed    = "failed"    // machines have signed its failure
	Cancelled = "cancelled" // a member has signed that it is not good
	Undecided = "undecided" // it seems to have ended, or to have been good, and no signature shows that
)

// Judgement is the state of a version.
type Judgement struct {
	State string
	Batch *wire.Batch // nil if the plane does not have it
	// VouchedBy is the key whose verdict has decided that the version is good, or "".
	VouchedBy string
	Proved    bool    // its canaries have succeeded, whatever has happened since
	Signed    Results // from the plane
}

// Judge collects the facts about a version, and decides its state.
func (r *Release) Judge(v *Revision, found Evidence) Judgement {
	f := inquiry{found, r, v}.facts()
	state, vouched := decideState(f)
	j := Judgement{State: state, Batch: found.Batch, Proved: f.wasProved(), Signed: found.Signed}
	if vouched {
		j.VouchedBy = v.Verdict.Signer
	}
	return j
}

// decideState is the table of states in the package's doc. The first rule that applies decides. "vouched" means that the
// version is held unless the signer of its verdict is still a full member.
func decideState(f facts) (state string, vouched bool) {
	switch {
	case f.needsNoProof:
		// 1. Only a full member can sign such a revision, and it installs nothing new.
		return Good, false

	case f.recordedEnd != "":
		// 2. The plane must not be able to revive a version that a member has ended.
		return f.recordedEnd, false

	case f.endHidden:
		// 3. The depot must not be able to revive a version by hiding the verdict that ended it.
		return Undecided, false

	case f.keptByMember:
		// 4. A member has seen how this round ended, and has decided.
		return Good, true

	case f.failureSigned:
		// 5. Signed failures also end a version that was good.
		return Failed, false

	case f.oldJobEnd != "":
		// 6. The version was never good, so believing the job takes nothing from any machine.
		return f.oldJobEnd, false

	case f.endReported:
		// 7. Believing the report would let a token downgrade machines. Ignoring it could spread a bad version.
		return Undecided, false

	case f.canariesSucceeded:
		// 8. This is the usual way to become good.
		return Good, false

	case f.recordedGood && f.recorderIsMember:
		// 9. A member has verified the results, so the batch and the canaries are no longer needed.
		return Good, false

	case f.recordedGood && f.resultsForgotten:
		// 10. Nothing contradicts the former member, but an administrator must confirm the verdict.
		return Good, true

	case f.seemsProved:
		// 11. The proof is lost. Calling the version unproven would give its machines an earlier version.
		return Undecided, false
	}
	// 12. The canaries have not finished.
	return Unproven, false
}

// JudgePromotions gives a promotion the state of its version if that version is not good. A promotion that has ended by
// itself keeps its state.
func (r *Release) JudgePromotions() {
	for _, v := range r.Revisions {
		if v.promotesBadVersion() && !v.HasEnded() {
			v.Judgement = Judgement{State: v.Base.State}
		}
	}
}

func (v *Revision) promotesBadVersion() bool { return v.Base != nil && !IsGood(v.Base) }

// HasEnded reports whether the version has failed or was cancelled.
func (v *Revision) HasEnded() bool { return v.State == Failed || v.State == Cancelled }

// IsGood reports whether a revision has the state Good.
func IsGood(v *Revision) bool { return v.State == Good }

// LastGood returns the good version with the highest number, or nil.
func (r *Release) LastGood() *Revision { return Find(r.Versions(), IsGood) }

// CanBeKept reports whether a member may declare an undecided version good.
func (v *Revision) CanBeKept() bool {
	switch {
	case v.Proved:
		return true
	case v.Claim.saysEnded(), v.Verdict.saysEnded(): // it ended before its canaries had succeeded
		return false
	case v.Batch == nil: // no evidence is left, so only the member can know
		return true
	}
	stopped := v.Batch.State == wire.BatchCancelled || v.Batch.State == wire.BatchFailed
	return !stopped && v.Batch.Counts.Failed == 0
}

// CheckUsable returns an error unless machines may catch up with a version.
func (r *Release) CheckUsable(v *Revision) error {
	if err := r.CheckNotHeld(v); err != nil {
		return err
	}
	if v.State == Undecided {
		return UndecidedError(v)
	}
	return nil
}

// IsAborted reports whether fleet release back has ended the version before it was good.
func (v *Revision) IsAborted() bool { return v.HasEnded() && v.Verdict != nil && v.Verdict.Doc.Aborted }

// EachUnsettled yields the revisions about which fleet asks the plane: those down to the second good version of each ring, and
// earlier ones without a verdict. The caller may change their states.
func (r *Release) EachUnsettled(yield func(*Revision) bool) {
	goodInRing := map[string]int{}
	for _, v := range r.Revisions {
		isOld := v.Rings && goodInRing[r.ringKey(v)] >= 2 && v.State != Undecided && v.State != Unproven
		if v.HasBatch() && !isOld && !yield(v) {
			return
		}
		if v.State == Good {
			goodInRing[r.ringKey(v)]++
		}
	}
}
