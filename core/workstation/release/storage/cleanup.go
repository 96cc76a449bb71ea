package storage

import (
	"context"
	"net/http"
	"slices"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/workstation/release/history"
)

// StoreVerdictsAndPrune stores any missing verdicts, and then prunes the release. If the depot is too full for the
// verdicts, it prunes first. "usage" can be nil.
func (s *Shelf) StoreVerdictsAndPrune(ctx context.Context, r *history.Release, usage *depot.Usage) error {
	if !r.HasNoBlockingGap() {
		return nil
	}

	err := s.StoreMissingVerdicts(ctx, r)
	switch {
	case depot.IsFull(err):
		if err := s.Prune(ctx, r, history.MinGoodKept); err != nil {
			return err
		}
		return s.StoreMissingVerdicts(ctx, r)
	case err != nil:
		return err
	}

	return s.Prune(ctx, r, r.GoodVersionsToKeep(usage))
}

// Prune prunes a release, and keeps the files of this many good versions. A job removes only its own objects.
func (s *Shelf) Prune(ctx context.Context, r *history.Release, good int) error {
	own, err := s.SigningKey(r)
	if err != nil {
		return err
	}

	isMember := history.HasFullAccess(own.Signer)
	stays, allowed := r.PlanPruning(good, isMember)
	if !allowed {
		return nil
	}

	var oldIndexes []history.Object
	if stays.NeedsSignedIndex {
		oldIndexes, err = s.writeIndex(ctx, r, stays.KeepDocuments)
	}
	if depot.IsFull(err) { // only removing documents needs an index, so still remove the files
		stays.KeepDocuments = r.Revisions
		oldIndexes = nil
	} else if err != nil {
		return err
	}

	unneeded := r.PrunableObjects(stays.KeepFiles, stays.KeepDocuments)
	if !isMember {
		unneeded = slices.DeleteFunc(unneeded, func(o history.Object) bool { return !r.IsWrittenBy(o, own.Fingerprint) })
	}

	err = s.Remove(ctx, r, append(unneeded, oldIndexes...))
	if _, isBuiltIn := s.Client.Depot.BuiltIn(); isBuiltIn && !isMember && depot.HasStatus(err, http.StatusForbidden) {
		// A member has copied some of the job's objects from another depot, so only a member can prune them.
		s.Client.Progress.Verbosef("cannot remove all old versions of %s: %v", r.Name, err)
		return nil
	}

	return err
}

// PruneIfDue prunes a release that has many old revisions. It runs as a side effect of a member's other commands, so it
// only logs a failure.
func (s *Shelf) PruneIfDue(ctx context.Context, r *history.Release) {
	if !r.IsDueForPruning() {
		return
	}
	err := s.StoreMissingVerdicts(ctx, r)
	if err == nil {
		err = s.Prune(ctx, r, history.MaxGoodKept)
	}
	if err != nil {
		s.Client.Progress.Verbosef("cannot remove the old documents of %s: %v", r.Name, err)
	}
}

// writeIndex records which revisions stay. It returns the earlier indexes, which the caller can remove.
func (s *Shelf) writeIndex(ctx context.Context, r *history.Release, revisions []*history.Revision) (replaced []history.Object, _ error) {
	index := history.IndexDoc{Header: s.NewHeader(history.KindIndex, r.Name, r.LastNumber()), AcceptedLostRanges: r.AcceptedLossRanges()}
	for _, v := range revisions {
		index.KeptRevisions = append(index.KeptRevisions, v.Number)
		index.KeptRevisions = append(index.KeptRevisions, slices.DeleteFunc(slices.Clone(v.AcceptedLostNumbers),
			r.IndexExplainsAbsence)...) // keep these as gaps, so that a rollback cannot skip a lost version unnoticed
	}
	replaced = slices.DeleteFunc(r.ObjectsOf(history.KindIndex, 0), func(o history.Object) bool { return o.RevisionNumber >= index.Number })
	return replaced, SignAndStoreDocument(ctx, s, r, index, "the index of "+r.Name)
}
