package history

import (
	"cmp"
	"slices"
)

// RevisionsInUse returns the revisions that still matter to machines: the versions that they should have now or would get after
// one rollback, the revisions that supply their per-machine files, and older good versions whose health checks still run.
func (r *Release) RevisionsInUse() []*Revision {
	withFiles := r.RevisionsKeepingFiles(MinGoodKept)
	for _, m := range r.TeamMachines {
		if v := r.FrozenVersion(m); v != nil && !slices.Contains(withFiles, v) {
			withFiles = append(withFiles, v, cmp.Or(v.PromotedVersion, v))
		}
	}
	sets := r.EntrySetsToKeep(withFiles)

	installed := map[int64]bool{}
	for _, m := range r.TeamMachines {
		installed[m.InstalledVersion(r.Name).Number] = true
	}
	floor := r.OldestAssignableNumber()

	return slices.DeleteFunc(slices.Clone(r.Revisions), func(v *Revision) bool {
		ownsSet := sets[v.Number] && IsGood(v) && r.Rights.HadFullAccess(v.EntriesSignedBy)
		isInstalled := installed[v.Mark().Number] && v.Mark().Number >= floor
		runsCheck := isInstalled && IsGood(v) && v.HasHealthCheck()
		return !slices.Contains(withFiles, v) && !v.OnlyNewEntries && !ownsSet && !runsCheck
	})
}

// HeldOrUndecided returns the revisions that fleet release keep has to deal with: those in use that are held or undecided.
func (r *Release) HeldOrUndecided() []*Revision {
	return slices.DeleteFunc(r.RevisionsInUse(), func(v *Revision) bool {
		if r.CheckNotHeld(v) != nil {
			return v.UnreadableErr != nil && !slices.Contains(r.VersionsInForce(), v)
		}
		if v.State != Undecided {
			return true
		}
		return !v.CanBeDeclaredGood() && !slices.Contains(r.VersionsInForce(), v)
	})
}

// IsSignedOrAuthoredBy reports whether one of these keys signed the revision, or is named as its AuthorFingerprint.
func (r *Revision) IsSignedOrAuthoredBy(keys []string) bool {
	return slices.Contains(keys, r.Signer) || slices.Contains(keys, r.AuthorFingerprint)
}

// UndecidedToDeclareGood returns the undecided revisions from HeldOrUndecided for which fleet release keep must sign a
// verdict of "good".
func (r *Release) UndecidedToDeclareGood() []*Revision {
	kept := r.HeldOrUndecided()
	return slices.DeleteFunc(slices.Clone(kept), func(v *Revision) bool {
		followsBase := slices.Contains(kept, v.PromotedVersion) && v.Batch == nil
		return v.State != Undecided || !v.CanBeDeclaredGood() || followsBase
	})
}

// VerdictToSignAgain returns the verdict that a member must sign so that a good or failed revision keeps its state, and
// whether one is needed. It is needed if the existing verdict is about to stop counting. A member's verdict stops
// counting when its signer leaves the team, as the keys in "leaving" will. A job's verdict stops counting when the
// version gets a new author.
func (r *Release) VerdictToSignAgain(v *Revision, changesAuthor bool, leaving []string) (doc VerdictDoc, needed bool) {
	doc = VerdictDoc{State: v.State, AbortedByRollback: v.IsAborted()}
	switch {
	case !v.NeedsProvingBatch(), v.State != Good && v.State != Failed:
		return doc, false
	case v.MemberVerdict == nil:
		return doc, changesAuthor
	}
	doc.DecidedGoodByMember = v.MemberVerdict.Doc.DecidedGoodByMember && IsGood(v)
	return doc, !r.hasCurrentMemberVerdict(v) || slices.Contains(leaving, v.MemberVerdict.Signer)
}

// DocumentForNewAuthor returns the document that an administrator signs to become a revision's author. The original author's
// restrictions on machines and files still apply.
func (r *Release) DocumentForNewAuthor(v *Revision) VersionDoc {
	doc := v.VersionDoc
	doc.AuthorFingerprint = ""
	doc.ReachLimitingAuthorKey = v.OriginalAuthorKey()
	bringsFiles := v.FilesRevision != 0 || v.EntriesRevision != 0
	isByLimitedKey := bringsFiles && !r.Rights.HadFullAccess(v.AuthorKey())
	doc.FilesGuarded = v.FilesGuarded || isByLimitedKey
	return doc
}

// EntryObjectsToSignAgain returns the depot objects that an administrator must sign again so that a revision's per-machine files
// stay usable. Those are the documents with the files or their copies whose signer may no longer add files, or is in
// "leaving".
func (r *Release) EntryObjectsToSignAgain(v *Revision, leaving []string) []Object {
	return slices.DeleteFunc(slices.Concat(r.ObjectsOf(KindEntries, 0), r.ObjectsOf(KindCopies, 0)), func(o Object) bool {
		signer := r.Rights.ClaimedSignerOf(o)
		stays := r.Rights.MayAddEntries(signer, r.Name) && !slices.Contains(leaving, signer)
		return stays || !v.Uses(o)
	})
}

// OnceTrustedEntriesFrom reports whether fleet trusted the per-machine files that a key added to a set while that key was
// still in the team. See TrustsEntriesFrom.
func (r *Release) OnceTrustedEntriesFrom(set EntrySetID, signer string) bool {
	return r.Rights.HadFullAccess(signer) || signer == set.EntriesSignedBy
}
