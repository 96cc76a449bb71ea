package storage

import (
	"context"
	"fmt"
	"time"

	"fleet.example/fleet/core/workstation/release/history"
)

// WriteVerdicts calls WriteVerdict for the versions whose states are worth recording.
func (s *Shelf) WriteVerdicts(ctx context.Context, r *history.Release) error {
	for _, v := range r.WorthRecording() {
		if err := s.WriteVerdict(ctx, r, v); err != nil {
			return err
		}
	}
	return nil
}

// WriteVerdict records what signed results show about a version, if that is new and the command's key may say it.
func (s *Shelf) WriteVerdict(ctx context.Context, r *history.Release, v *history.Revision) error {
	if !r.LacksVerdict(v) {
		return nil // without asking for a key
	}
	own, err := s.OwnKey(r)
	if err != nil || !r.NeedsVerdict(v, own.Fingerprint) {
		return err
	}
	return s.SignVerdict(ctx, r, v, history.VerdictDoc{State: v.State, Aborted: v.IsAborted(), Results: v.Signed[:min(len(v.Signed), history.MaxResults)]})
}

// SignVerdict completes a verdict for the present round of a version's batch, and stores it.
func (s *Shelf) SignVerdict(ctx context.Context, r *history.Release, v *history.Revision, doc history.VerdictDoc) error {
	own, err := s.OwnKey(r)
	if err != nil {
		return err
	}
	doc.Header = s.Header(history.KindVerdict, r.Name, v.Number)
	doc.At = time.Now().UTC()
	earlier := v.Claim
	if r.Rights.WasFull(own.Fingerprint) {
		earlier = v.Verdict
	}
	if earlier != nil { // its signer's clock may be ahead
		doc.At = history.Later(doc.At, earlier.Doc.At.Add(time.Millisecond))
		doc.Round = earlier.Doc.Round
	}
	if v.Batch != nil {
		doc.Round = v.Batch.Round
	} else if v.Claim != nil {
		doc.Round = max(doc.Round, v.Claim.Doc.Round)
	}
	if err := WriteDocument(ctx, s, r, doc, fmt.Sprintf("that %s is %s", v.Mark(), doc.State)); err != nil {
		return err
	}
	r.AddVerdict(history.SignedDoc[history.VerdictDoc]{Doc: doc, Signer: own.Fingerprint})
	v.State = doc.State
	v.VouchedBy = ""
	return nil
}
