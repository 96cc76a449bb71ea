package history

import (
	"cmp"
	"slices"
)

// InUse returns the revisions that machines get now or after one rollback, and the revisions that supply their entries.
func (r *Release) InUse() []*Revision {
	withFiles := r.Needed(FewestGood)
	for _, m := range r.Machines {
		if v := r.FrozenAt(m); v != nil && !slices.Contains(withFiles, v) {
			withFiles = append(withFiles, v, cmp.Or(v.Base, v))
		}
	}
	sets := r.NeededSets(withFiles)
	return slices.DeleteFunc(slices.Clone(r.Revisions), func(v *Revision) bool {
		ownsSet := sets[v.Number] && IsGood(v) && r.Rights.WasFull(v.EntriesBy)
		return !slices.Contains(withFiles, v) && !v.NewEntries && !ownsSet
	})
}

// ToKeep returns the revisions that are held or undecided.
func (r *Release) ToKeep() []*Revision {
	return slices.DeleteFunc(r.InUse(), func(v *Revision) bool {
		if r.CheckNotHeld(v) != nil {
			return v.Unreadable != nil && !slices.Contains(r.InForce(), v)
		}
		return v.State != Undecided || (!v.CanBeKept() && !slices.Contains(r.InForce(), v))
	})
}

// IsBy reports whether one of these keys has signed a revision, or has written its work.
func (v *Revision) IsBy(keys []string) bool {
	return slices.Contains(keys, v.Signer) || slices.Contains(keys, v.Author)
}

// ToDeclareGood returns the results of ToKeep that need a member's verdict.
func (r *Release) ToDeclareGood() []*Revision {
	kept := r.ToKeep()
	return slices.DeleteFunc(slices.Clone(kept), func(v *Revision) bool {
		followsBase := slices.Contains(kept, v.Base) && v.Batch == nil
		return v.State != Undecided || !v.CanBeKept() || followsBase
	})
}

// VerdictToAdopt returns the verdict that keeps a revision's state if its present verdict is about to become invalid. That
// happens when the verdict's signer leaves, and for a job's verdict also when the version gets a new author.
func (r *Release) VerdictToAdopt(v *Revision, changesAuthor bool, leaving []string) (doc VerdictDoc, needed bool) {
	doc = VerdictDoc{State: v.State, Aborted: v.IsAborted()}
	switch {
	case !v.HasBatch(), v.State != Good && v.State != Failed:
		return doc, false
	case v.Verdict == nil:
		return doc, changesAuthor
	}
	doc.Decided = v.Verdict.Doc.Decided && IsGood(v)
	return doc, !r.isRecordedByMember(v) || slices.Contains(leaving, v.Verdict.Signer)
}

// DocumentToAdopt returns the document with which its signer becomes the author of a revision. The first author's limits on
// machines and files stay.
func (r *Release) DocumentToAdopt(v *Revision) VersionDoc {
	doc := v.VersionDoc
	doc.Author = ""
	doc.Reach = v.Origin()
	bringsFiles := v.Files != 0 || v.Entries != 0
	doc.Guarded = v.Guarded || (bringsFiles && !r.Rights.WasFull(v.AuthorKey()))
	return doc
}

// EntriesToAdopt returns the entries and copies of a revision whose signers have left or are leaving.
func (r *Release) EntriesToAdopt(v *Revision, leaving []string) []Object {
	return slices.DeleteFunc(slices.Concat(r.ObjectsOf(KindEntries, 0), r.ObjectsOf(KindCopies, 0)), func(o Object) bool {
		signer := r.Rights.SignerOf(o)
		stays := r.Rights.MayAddEntries(signer, r.Name) && !slices.Contains(leaving, signer)
		return stays || !v.Uses(o)
	})
}

// OnceAcceptedEntries is AcceptsEntries for the time before a key was removed.
func (r *Release) OnceAcceptedEntries(set SetID, signer string) bool {
	return r.Rights.WasFull(signer) || signer == set.EntriesBy
}
