package history

import (
	"slices"
	"time"
)

// VersionsMarkedGoodBy returns the versions in use whose "good" verdict was signed by one of these keys. It skips keys that
// are no longer full members, because they may have been removed with --distrust.
func (r *Release) VersionsMarkedGoodBy(keys []string) (list []*Revision) {
	for _, v := range r.RevisionsInUse() {
		if IsGood(v) && r.hasCurrentMemberVerdict(v) && slices.Contains(keys, v.MemberVerdict.Signer) {
			list = append(list, v)
		}
	}
	return list
}

func (r *Release) hasCurrentMemberVerdict(v *Revision) bool {
	return v.MemberVerdict.hasState(v.State) && r.TrustOf(v.MemberVerdict.Signer) == TrustFull
}

// LacksMemberVerdict reports whether signed results show that v is good or failed, but no current member has stored a verdict
// that says so.
func (r *Release) LacksMemberVerdict(v *Revision) bool {
	switch {
	case v.State != Good && v.State != Failed: // results prove no other state
		return false
	case !v.NeedsProvingBatch(), v.promotesBadVersion(), v.GoodOnlyByVerdictOf != "": // the state does not come from the version's results
		return false
	}
	return !r.hasCurrentMemberVerdict(v)
}

// ShouldKeyStoreVerdict reports whether the key with the fingerprint "own" should store a verdict for v. It should if v lacks a
// verdict (see LacksMemberVerdict), and readers would believe one from this key.
func (r *Release) ShouldKeyStoreVerdict(v *Revision, own string) bool {
	switch {
	case !r.LacksMemberVerdict(v):
		return false
	case r.TrustOf(own) == TrustFull: // unlike a job's verdict, a member's verdict stays valid after the canaries are deleted
		return true
	}
	// Readers believe a job's verdict only if the job published the version, and the verdict includes results that machines
	// signed. So the job stores one only if it has such results, and has not stored them already.
	return own == v.Signer && len(v.SignedResults) > 0 && !v.hasJobVerdictWithResults()
}

func (r *Revision) hasJobVerdictWithResults() bool {
	return r.JobVerdict.hasState(r.State) && len(r.JobVerdict.Doc.Results) > 0
}

// RevisionsNeedingVerdict returns the revisions for which a member should store a verdict. Each verdict can cost a touch of a
// security key, so fleet skips a revision if all of these hold: its job has already stored a verdict, it is
// no longer in use (see RevisionsInUse), and it is either good or old enough to be pruned.
func (r *Release) RevisionsNeedingVerdict() []*Revision {
	inUse := r.RevisionsInUse()
	return slices.DeleteFunc(r.VersionsAndPromotions(), func(v *Revision) bool {
		isOld := len(r.Revisions) > KeptRevisions && v.Number <= r.Revisions[KeptRevisions].Number
		isSettled := IsGood(v) || isOld
		return isSettled && v.hasJobVerdictWithResults() && !slices.Contains(inUse, v)
	})
}

// LaterTime returns the later of two times.
func LaterTime(x, y time.Time) time.Time {
	if x.After(y) {
		return x
	}
	return y
}
