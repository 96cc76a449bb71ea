package storage

import (
	"context"
	"fmt"
	"time"

	"fleet.example/fleet/core/workstation/release/history"
)

// StoreMissingVerdicts calls StoreVerdictIfNeeded for the versions whose states are worth recording.
func (s *Shelf) StoreMissingVerdicts(ctx context.Context, r *history.Release) error {
	for _, v := range r.RevisionsNeedingVerdict() {
		if err := s.StoreVerdictIfNeeded(ctx, r, v); err != nil {
			return err
		}
	}
	return nil
}

// StoreVerdictIfNeeded stores a verdict with the state that a version's signed results show. It does nothing if that is already
// recorded, or if a verdict from this command's key would not count.
func (s *Shelf) StoreVerdictIfNeeded(ctx context.Context, r *history.Release, v *history.Revision) error {
	if !r.LacksMemberVerdict(v) {
		return nil // return before SigningKey, which may prompt for the key
	}
	own, err := s.SigningKey(r)
	if err != nil || !r.ShouldKeyStoreVerdict(v, own.Fingerprint) {
		return err
	}
	return s.SignAndStoreVerdict(ctx, r, v, history.VerdictDoc{State: v.State, AbortedByRollback: v.IsAborted(),
		Results: v.SignedResults[:min(len(v.SignedResults), history.MaxResults)]})
}

// SignAndStoreVerdict fills in a verdict's header, time and round, and then signs and stores it. It also updates v's state.
func (s *Shelf) SignAndStoreVerdict(ctx context.Context, r *history.Release, v *history.Revision, doc history.VerdictDoc) error {
	own, err := s.SigningKey(r)
	if err != nil {
		return err
	}

	doc.Header = s.NewHeader(history.KindVerdict, r.Name, v.Number)
	doc.SignedAt = time.Now().UTC()
	earlier := v.JobVerdict
	if r.Rights.HadFullAccess(own.Fingerprint) {
		earlier = v.MemberVerdict
	}

	if earlier != nil { // its signer's clock may be ahead
		doc.SignedAt = history.LaterTime(doc.SignedAt, earlier.Doc.SignedAt.Add(time.Millisecond))
		doc.BatchRound = earlier.Doc.BatchRound
	}

	if v.Batch != nil {
		doc.BatchRound = v.Batch.Round
	} else if v.JobVerdict != nil {
		doc.BatchRound = max(doc.BatchRound, v.JobVerdict.Doc.BatchRound)
	}

	if err := SignAndStoreDocument(ctx, s, r, doc, fmt.Sprintf("that %s is %s", v.Mark(), doc.State)); err != nil {
		return err
	}

	r.AddVerdict(history.SignedDoc[history.VerdictDoc]{Doc: doc, Signer: own.Fingerprint})
	v.State = doc.State
	v.GoodOnlyByVerdictOf = ""
	return nil
}
