package history

import (
	"cmp"
	"slices"
)

// InUse returns the revisions that still matter to machines: the versions that they should have now or would get after
// one rollback, the revisions that supply their per-machine files, and older good versions whose health checks still run.
func (r *Release) InUse() []*Revision {
	withFiles := r.Needed(FewestGood)
	for _, m := range r.Machines {
		if v := r.FrozenAt(m); v != nil && !slices.Contains(withFiles, v) {
			withFiles = append(withFiles, v, cmp.Or(v.Base, v))
		}
	}
	sets := r.NeededSets(withFiles)

	installed := map[int64]bool{}
	for _, m := range r.Machines {
		installed[m.Installed(r.Name).Number] = true
	}
	floor := r.Floor()

	return slices.DeleteFunc(slices.Clone(r.Revisions), func(v *Revision) bool {
		ownsSet := sets[v.Number] && IsGood(v) && r.Rights.WasFull(v.EntriesBy)
		runsCheck := installed[v.Mark().Number] && v.Mark().Number >= floor && IsGood(v) && v.HasCheck()
		return !slices.Contains(withFiles, v) && !v.NewEntries && !ownsSet && !runsCheck
	})
}

// ToKeep returns the revisions that fleet release keep has to deal with: those in use that are held or undecided.
func (r *Release) ToKeep() []*Revision {
	return slices.DeleteFunc(r.InUse(), func(v *Revision) bool {
		if r.CheckNotHeld(v) != nil {
			return v.Unreadable != nil && !slices.Contains(r.InForce(), v)
		}
		return v.State != Undecided || (!v.CanBeKept() && !slices.Contains(r.InForce(), v))
	})
}

// IsBy reports whether one of these keys signed the revision, or is named as its Author.
func (v *Revision) IsBy(keys []string) bool {
	return slices.Contains(keys, v.Signer) || slices.Contains(keys, v.Author)
}

// ToDeclareGood returns the undecided revisions from ToKeep for which fleet release keep must sign a verdict of "good".
func (r *Release) ToDeclareGood() []*Revision {
	kept := r.ToKeep()
	return slices.DeleteFunc(slices.Clone(kept), func(v *Revision) bool {
		followsBase := slices.Contains(kept, v.Base) && v.Batch == nil
		return v.State != Undecided || !v.CanBeKept() || followsBase
	})
}

// VerdictToAdopt returns the verdict that a member must sign so that a good or failed revision keeps its state, and
// whether one is needed. It is needed if the existing verdict is about to stop counting. A member's verdict stops
// counting when its signer leaves the team, as the keys in "leaving" will. A job's verdict stops counting when the
// version gets a new author.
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

// DocumentToAdopt returns the document that an administrator signs to become a revision's author. The original author's
// restrictions on machines and files still apply.
func (r *Release) DocumentToAdopt(v *Revision) VersionDoc {
	doc := v.VersionDoc
	doc.Author = ""
	doc.Reach = v.Origin()
	bringsFiles := v.Files != 0 || v.Entries != 0
	doc.Guarded = v.Guarded || (bringsFiles && !r.Rights.WasFull(v.AuthorKey()))
	return doc
}

// EntriesToAdopt returns the depot objects that an administrator must sign again so that a revision's per-machine files
// stay usable. Those are the documents with the files or their copies whose signer may no longer add files, or is in
// "leaving".
func (r *Release) EntriesToAdopt(v *Revision, leaving []string) []Object {
	return slices.DeleteFunc(slices.Concat(r.ObjectsOf(KindEntries, 0), r.ObjectsOf(KindCopies, 0)), func(o Object) bool {
		signer := r.Rights.SignerOf(o)
		stays := r.Rights.MayAddEntries(signer, r.Name) && !slices.Contains(leaving, signer)
		return stays || !v.Uses(o)
	})
}

// OnceAcceptedEntries reports whether fleet trusted the per-machine files that a key added to a set while that key was
// still in the team. See AcceptsEntries.
func (r *Release) OnceAcceptedEntries(set SetID, signer string) bool {
	return r.Rights.WasFull(signer) || signer == set.EntriesBy
}
