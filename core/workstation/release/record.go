package release

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// RecordVerdicts signs what this computer has verified about the versions in use. A command calls it before it deletes
// machines, or removes the trusted keys in "leaving", because their signatures then no longer prove anything.
func (b *Book) RecordVerdicts(ctx context.Context, leaving ...string) error {
	b.client.Urgent = true
	for _, r := range b.releases {
		if !r.isComplete() {
			continue
		}
		if err := b.shelf.writeVerdicts(ctx, r); err != nil {
			return err
		}
		for _, v := range r.recordedGoodBy(leaving) {
			if err := b.adoptVerdict(ctx, r, v, false, leaving); err != nil {
				return err
			}
		}
	}
	return nil
}

// recordedGoodBy returns the versions in use that these keys have recorded as good. It skips keys that are already removed,
// because their removal may have had --distrust.
func (r *Release) recordedGoodBy(keys []string) (list []*Revision) {
	for _, v := range r.inUse() {
		if isGood(v) && r.isRecordedByMember(v) && slices.Contains(keys, v.verdict.signer) {
			list = append(list, v)
		}
	}
	return list
}

func (r *Release) isRecordedByMember(v *Revision) bool {
	return v.verdict.says(v.state) && r.trustOf(v.verdict.signer) == full
}

// lacksVerdict reports whether signed results show a state that no present member has recorded.
func (r *Release) lacksVerdict(v *Revision) bool {
	switch {
	case v.state != Good && v.state != Failed: // results prove no other state
		return false
	case !v.hasBatch(), v.promotesBadVersion(), v.vouchedBy != "": // the state does not come from the version's results
		return false
	}
	return !r.isRecordedByMember(v)
}

// needsVerdict reports whether the key "own" should record the state of a version.
func (r *Release) needsVerdict(v *Revision, own string) bool {
	switch {
	case !r.lacksVerdict(v):
		return false
	case r.trustOf(own) == full: // unlike a job's verdict, a member's verdict stays valid after the canaries are deleted
		return true
	}
	// A job's verdict counts only for its own version, and only with results.
	return own == v.signer && len(v.signed) > 0 && !v.isRecordedByJob()
}

func (v *Revision) isRecordedByJob() bool {
	return v.claim.says(v.state) && len(v.claim.doc.Results) > 0
}

// worthRecording returns the revisions whose state should have a verdict. It skips a job's old good builds, and its
// failed builds whose documents are due to go, because each verdict can cost a member a touch of a security key.
func (r *Release) worthRecording() []*Revision {
	if !r.rings {
		return r.needed(fewestGood)
	}
	inUse := r.inUse()
	return slices.DeleteFunc(r.history(), func(v *Revision) bool {
		isOld := len(r.revisions) > keptRevisions && v.Number <= r.revisions[keptRevisions].Number
		return (isGood(v) || isOld) && v.isRecordedByJob() && !slices.Contains(inUse, v)
	})
}

func (s *shelf) writeVerdicts(ctx context.Context, r *Release) error {
	for _, v := range r.worthRecording() {
		if err := s.writeVerdict(ctx, r, v); err != nil {
			return err
		}
	}
	return nil
}

// writeVerdict records what signed results show about a version, if that is new and the command's key may say it.
func (s *shelf) writeVerdict(ctx context.Context, r *Release, v *Revision) error {
	if !r.lacksVerdict(v) {
		return nil // without asking for a key
	}
	own, err := s.ownKey(r)
	if err != nil || !r.needsVerdict(v, own.Fingerprint) {
		return err
	}
	return s.signVerdict(ctx, r, v, verdictDoc{State: v.state, Aborted: v.isAborted(), Results: v.signed[:min(len(v.signed), maxResults)]})
}

// signVerdict completes a verdict for the present round of a version's batch, and stores it.
func (s *shelf) signVerdict(ctx context.Context, r *Release, v *Revision, doc verdictDoc) error {
	own, err := s.ownKey(r)
	if err != nil {
		return err
	}
	doc.header = s.header(kindVerdict, r.Name, v.Number)
	doc.At = time.Now().UTC()
	earlier := v.claim
	if r.rights.wasFull(own.Fingerprint) {
		earlier = v.verdict
	}
	if earlier != nil { // its signer's clock may be ahead
		doc.At = later(doc.At, earlier.doc.At.Add(time.Millisecond))
		doc.Round = earlier.doc.Round
	}
	if v.batch != nil {
		doc.Round = v.batch.Round
	} else if v.claim != nil {
		doc.Round = max(doc.Round, v.claim.doc.Round)
	}
	if err := writeDocument(ctx, s, r, doc, fmt.Sprintf("that %s is %s", v.Mark(), doc.State)); err != nil {
		return err
	}
	r.addVerdict(signedDoc[verdictDoc]{doc, own.Fingerprint})
	v.state = doc.State
	v.vouchedBy = ""
	return nil
}

func later(x, y time.Time) time.Time {
	if x.After(y) {
		return x
	}
	return y
}
