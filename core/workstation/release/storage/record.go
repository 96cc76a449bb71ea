package storage

import (
	"context"
	"fmt"
	"time"

	"fleet.example/fleet/core/workstation/release/history"
)

// WriteVerdicts calls WriteVerdict for the versions whose states are worth recording.
func (s *Shelf) WriteVerdicts(ctx context.Context, r *history.Release) error {
	for _, v := range r.RevisionsNeedingVerdict() {
		if err := s.WriteVerdict(ctx, r, v); err != nil {
			return err
		}
	}
	return nil
}

// WriteVerdict stores a verdict with the state that a version's signed results show. It does nothing if that is already
// recorded, or if a verdict from this command's key would not count.
func (s *Shelf) WriteVerdict(ctx context.Context, r *history.Release, v *history.Revision) error {
	if !r.LacksVerdict(v) {
		return nil // return before SigningKey, which may prompt for the key
	}
	own, err := s.SigningKey(r)
	if err != nil || !r.NeedsVerdict(v, own.Fingerprint) {
		return err
	}
	return s.SignVerdict(ctx, r, v, history.VerdictDoc{State: v.State, Aborted: v.IsAborted(), Results: v.SignedResults[:min(len(v.SignedResults), history.MaxResults)]})
}

// SignVerdict fills in a verdict's header, time and round, and then signs and stores it. It also updates v's state.
func (s *Shelf) SignVerdict(ctx context.Context, r *history.Release, v *history.Revision, doc history.VerdictDoc) error {
	own, err := s.SigningKey(r)
	if err != nil {
		return err
	}

	doc.Header = s.NewHeader(history.KindVerdict, r.Name, v.Number)
	doc.At = time.Now().UTC()
	earlier := v.JobVerdict
	if r.Rights.HadFullAccess(own.Fingerprint) {
		earlier = v.Verdict
	}

	if earlier != nil { // its signer's clock may be ahead
		doc.At = history.LaterTime(doc.At, earlier.Doc.At.Add(time.Millisecond))
		doc.Round = earlier.Doc.Round
	}

	if v.Batch != nil {
		doc.Round = v.Batch.Round
	} else if v.JobVerdict != nil {
		doc.Round = max(doc.Round, v.JobVerdict.Doc.Round)
	}

	if err := WriteDocument(ctx, s, r, doc, fmt.Sprintf("that %s is %s", v.Mark(), doc.State)); err != nil {
		return err
	}

	r.AddVerdict(history.SignedDoc[history.VerdictDoc]{Doc: doc, Signer: own.Fingerprint})
	v.State = doc.State
	v.VouchedBy = ""
	return nil
}
