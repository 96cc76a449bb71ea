package storage

import (
	"context"
	"slices"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
)

// Tidy records what signed results show about a release, and removes what nobody needs. The depot's usage can be nil.
func (s *Shelf) Tidy(ctx context.Context, r *history.Release, usage *depot.Usage) error {
	if !r.IsComplete() {
		return nil
	}
	err := s.WriteVerdicts(ctx, r)
	switch {
	case depot.IsFull(err):
		if err := s.RemoveUnneeded(ctx, r, history.FewestGood); err != nil {
			return err
		}
		return s.WriteVerdicts(ctx, r)
	case err != nil:
		return err
	case r.HasRings && !r.IsCrowded(usage):
		return s.RemoveUnneeded(ctx, r, history.MostGood)
	}
	return s.RemoveUnneeded(ctx, r, history.FewestGood)
}

// RemoveUnneeded prunes a release, and keeps the files of this many good versions. A job removes only its own objects. In a
// team with rings it removes no revision, because that needs an index.
func (s *Shelf) RemoveUnneeded(ctx context.Context, r *history.Release, good int) error {
	own, err := s.OwnKey(r)
	if err != nil || !r.IsComplete() {
		return err
	}
	if floor := r.Revision(r.Floor()); floor != nil && (!history.IsGood(floor) || floor.Only && r.Rights.WasNarrowed(floor.Signer)) {
		return nil // the earlier versions may be needed again
	}
	isMember := own.Kind() == wire.SignerFull
	withFiles := r.Needed(good)
	revisions := withFiles
	var oldIndexes []history.Object
	if r.HasRings && r.Exists() {
		revisions = r.NeededRevisions(withFiles)
		if !isMember || len(r.Revisions)-len(revisions) < history.RevisionsPerIndex {
			revisions = r.Revisions
		} else if oldIndexes, err = s.writeIndex(ctx, r, revisions); depot.IsFull(err) { // the files can go without an index
			revisions = r.Revisions
			oldIndexes = nil
		} else if err != nil {
			return err
		}
	}
	unneeded := r.Unneeded(withFiles, revisions)
	if !isMember {
		unneeded = slices.DeleteFunc(unneeded, func(o history.Object) bool { return !r.IsWrittenBy(o, own.Fingerprint) })
	}
	return s.Remove(ctx, r, append(unneeded, oldIndexes...))
}

// PruneIfDue removes old documents for a member's command that has another purpose, so a failure is only a detail.
func (s *Shelf) PruneIfDue(ctx context.Context, r *history.Release) {
	if !r.HasRings || !r.IsComplete() || len(r.Revisions) < history.KeptRevisions+history.RevisionsPerIndex {
		return
	}
	err := s.WriteVerdicts(ctx, r)
	if err == nil {
		err = s.RemoveUnneeded(ctx, r, history.MostGood)
	}
	if err != nil {
		s.Client.Progress.Verbosef("cannot remove the old documents of %s: %v", r.Name, err)
	}
}

// writeIndex records which revisions stay. It returns the earlier indexes, which the caller can remove.
func (s *Shelf) writeIndex(ctx context.Context, r *history.Release, revisions []*history.Revision) (replaced []history.Object, _ error) {
	index := history.IndexDoc{Header: s.Header(history.KindIndex, r.Name, r.Head()), Lost: r.LostSpans()}
	for _, v := range revisions {
		index.Kept = append(index.Kept, v.Number)
		index.Kept = append(index.Kept, slices.DeleteFunc(slices.Clone(v.Lost), r.WasRemoved)...) // a rollback must not skip them unnoticed
	}
	replaced = slices.DeleteFunc(r.ObjectsOf(history.KindIndex, 0), func(o history.Object) bool { return o.Number >= index.Number })
	return replaced, WriteDocument(ctx, s, r, index, "the index of "+r.Name)
}
