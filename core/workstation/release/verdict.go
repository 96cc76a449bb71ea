package release

import (
	"fleet.example/fleet/core/protocol/wire"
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
	// vouchedBy is the key whose verdict has decided that the version is good, or "".
	vouchedBy string
	proved    bool    // its canaries have succeeded, whatever has happened since
	signed    results // from the plane
}

// judge collects the facts about a version, and decides its state.
func (r *Release) judge(v *Revision, found evidence) judgement {
	f := inquiry{found, r, v}.facts()
	state, vouched := decideState(f)
	j := judgement{state: state, batch: found.batch, proved: f.wasProved(), signed: found.signed}
	if vouched {
		j.vouchedBy = v.verdict.signer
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

// judgePromotions gives a promotion the state of its version if that version is not good. A promotion that has ended by
// itself keeps its state.
func (r *Release) judgePromotions() {
	for _, v := range r.revisions {
		if v.promotesBadVersion() && !v.hasEnded() {
			v.judgement = judgement{state: v.base.state}
		}
	}
}

func (v *Revision) promotesBadVersion() bool { return v.base != nil && !isGood(v.base) }

func (v *Revision) hasEnded() bool { return v.state == Failed || v.state == Cancelled }

func isGood(v *Revision) bool { return v.state == Good }

// lastGood returns the good version with the highest number, or nil.
func (r *Release) lastGood() *Revision { return find(r.history(), isGood) }

// canBeKept reports whether a member may declare an undecided version good.
func (v *Revision) canBeKept() bool {
	switch {
	case v.proved:
		return true
	case v.claim.saysEnded(), v.verdict.saysEnded(): // it ended before its canaries had succeeded
		return false
	case v.batch == nil: // no evidence is left, so only the member can know
		return true
	}
	stopped := v.batch.State == wire.BatchCancelled || v.batch.State == wire.BatchFailed
	return !stopped && v.batch.Counts.Failed == 0
}

// checkUsable returns an error unless machines may catch up with a version.
func (r *Release) checkUsable(v *Revision) error {
	if err := r.checkNotHeld(v); err != nil {
		return err
	}
	if v.state == Undecided {
		return undecidedError(v)
	}
	return nil
}
