package history

import (
	"bytes"
	"slices"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
)

// IsLowOnSpace reports whether space is too short to keep spare versions, either in the whole depot or in the quota of a
// job that publishes this release.
func (r *Release) IsLowOnSpace(usage *depot.Usage) bool {
	if usage == nil {
		return false
	}
	return usage.IsNearlyFull() || slices.ContainsFunc(usage.KeyShares, func(share depot.KeyQuotaUsage) bool {
		return share.IsNearlyFull() && Find(r.Revisions, func(v *Revision) bool { return v.Signer == share.KeyFingerprint }) != nil
	})
}

// installedOrFrozenRevisions returns the revisions that machines have installed or are frozen at. For each hotfix among
// them, it adds the revisions that the hotfix replaced.
func (r *Release) installedOrFrozenRevisions() (list []*Revision) {
	marks := map[int64]bool{}
	frozen := map[*Revision]bool{} // a frozen machine may belong to its version only by a promotion
	for _, m := range r.TeamMachines {
		marks[r.InstalledOrFormerVersion(m).Number] = true
		frozen[r.FrozenVersion(m)] = true
	}

	for _, v := range r.Revisions {
		if marks[v.Number] || frozen[v] {
			list = append(list, v)
			list = append(list, r.replacedByHotfix(v)...)
		}
	}

	return list
}

// PlusInstalledRevisions returns "needed" plus the revisions from installedOrFrozenRevisions. The depot must keep their
// files too: the next version's patch is made from the installed files, and rolling back a hotfix returns to the version
// that it replaced. For a removed release, it adds nothing.
func (r *Release) PlusInstalledRevisions(needed []*Revision) []*Revision {
	if !r.Exists() {
		return needed
	}
	numbers := map[int64]bool{}
	for _, v := range slices.Concat(needed, r.installedOrFrozenRevisions()) {
		numbers[v.Number] = true
	}
	return slices.DeleteFunc(slices.Clone(r.Revisions), func(v *Revision) bool { return !numbers[v.Number] })
}

const (
	// UploadGracePeriod is how long uploaded files may stay in the depot without a version document. A publisher uploads
	// the files first, so until then they may belong to a publication in progress.
	UploadGracePeriod = 24 * time.Hour
	// MaxGoodKept is how many good versions keep their files while the depot has room. MinGoodKept applies when the depot
	// is nearly full, and in a team that is not upgraded.
	MaxGoodKept, MinGoodKept = 20, 2
	// In an upgraded team, pruning always keeps the documents of the latest KeptRevisions revisions. Removing older
	// ones requires a member to sign an index, so pruning waits until it can remove RevisionsPerIndex of them at once.
	KeptRevisions, RevisionsPerIndex = 40, 10
)

// RevisionsKeepingFiles returns the revisions whose files and per-machine files must stay in the depot: the versions that machines
// should have, are trying or may be downloading, and the rollback target of each ring and each machine. It also keeps
// the latest good versions, up to the number in "good".
func (r *Release) RevisionsKeepingFiles(good int) []*Revision {
	versions, all := r.VersionsAndPromotions(), r.AssignableVersions()
	kept := map[*Revision]bool{r.LatestVersionChange(): true}
	for _, v := range r.VersionsInForce() {
		kept[v] = true
		kept[Find(versions, func(earlier *Revision) bool {
			sameRing := !earlier.UsesRings || bytes.Equal(earlier.ScopeDigest, v.ScopeDigest)
			return v.canRollBackTo(earlier) && sameRing
		})] = true
	}

	for _, m := range r.TeamMachines {
		a := all.Assign(m)
		kept[a.LatestSelecting] = true
		if a.Target != nil { // the machine may have come from another ring
			kept[Find(versions, func(earlier *Revision) bool { return a.Target.canRollBackTo(earlier) && earlier.Selects(m) })] = true
		}
		for _, o := range slices.Concat(m.Report.Orders, m.Report.RepeatInstallOrders) {
			if o.Release != nil && o.Release.Name == r.Name && !wire.IsEndedOrderState(o.State) {
				kept[r.Revision(o.Release.Number)] = true
			}
		}
	}

	names, rings := map[string]bool{}, map[string]bool{}
	for _, v := range versions {
		// This workstation may lack the keys to verify the results. A colleague who has them may find the version good.
		hasEnoughSuccesses := v.State == Unproven && v.Batch != nil && v.Batch.Counts.Succeeded >= v.SuccessesNeeded()
		mayBeGood := v.State == Undecided || hasEnoughSuccesses
		mayBeTried := v.OpenedBody == nil && !rings[string(v.ScopeDigest)]
		isNewGoodName := IsGood(v) && !names[v.Version]
		fitsQuota := len(names) < good && (mayBeGood || isNewGoodName)
		if mayBeTried || fitsQuota {
			kept[v] = true
		}
		rings[string(v.ScopeDigest)] = true
		if IsGood(v) {
			names[v.Version] = true
		}
	}

	for _, v := range r.Revisions {
		kept[v.PromotedVersion] = kept[v.PromotedVersion] || kept[v]
	}

	return slices.DeleteFunc(slices.Clone(r.Revisions), func(v *Revision) bool { return !kept[v] })
}

func (r *Revision) canRollBackTo(earlier *Revision) bool {
	return IsGood(earlier) && earlier.Mark().Number < r.Mark().Number && earlier.Version != r.Version
}

// EntrySetsToKeep returns the numbers of the sets of per-machine files that pruning must keep. A machine that installs one
// of the versions in "withFiles" may get its file from that version's own set, or from another one (see EntrySourceRevisions).
func (r *Release) EntrySetsToKeep(withFiles []*Revision) map[int64]bool {
	sets := map[int64]bool{}
	oldest := r.LastNumber() + 1
	for _, v := range withFiles {
		if v.EntriesRevision != 0 {
			sets[v.EntriesRevision] = true
			oldest = min(oldest, v.EntriesRevision)
		}
	}

	if !r.Exists() {
		return sets
	}

	for _, m := range r.TeamMachines {
		if entry := m.InstalledVersion(r.Name).EachEntryNumber; entry != 0 {
			sets[entry] = true
		}
	}

	for _, v := range r.installedOrFrozenRevisions() {
		if v.EntriesRevision != 0 { // leave "oldest" alone, or one dead machine would keep every later set in the depot
			sets[v.EntriesRevision] = true
		}
	}

	oldestOfRing := oldest
	rings := map[string]bool{}
	for _, v := range r.VersionsAndPromotions() { // each ring needs the set from its latest good --each
		bringsSet := v.EntriesRevision != 0 && (v.EntriesRevision == v.Number || !v.UsesRings)
		if IsGood(v) && bringsSet && !rings[r.ringKey(v)] {
			rings[r.ringKey(v)] = true
			sets[v.EntriesRevision] = true
			oldestOfRing = min(oldestOfRing, v.EntriesRevision)
		}
	}

	for _, v := range r.Revisions {
		extendsRingSet := v.OnlyNewEntries && v.EntriesRevision > oldestOfRing
		if v.EntriesRevision > oldest || extendsRingSet {
			sets[v.EntriesRevision] = true
		}
	}

	return sets
}

// RevisionsKeepingDocuments returns the revisions whose documents pruning must keep, given those that keep their files.
func (r *Release) RevisionsKeepingDocuments(withFiles []*Revision) (revisions []*Revision) {
	sets := r.EntrySetsToKeep(withFiles)
	withFiles = r.PlusInstalledRevisions(withFiles)
	numbers := map[int64]bool{r.OldestAssignableNumber(): true}
	for i, v := range r.Revisions {
		takesBack := slices.Contains(withFiles, r.Revision(v.TakesBackNumber))
		namesSet := sets[v.Number] || (!v.UsesRings && sets[v.EntriesRevision])
		isReferenced := namesSet || takesBack || numbers[v.Number]
		recordsLoss := len(v.AcceptedLostNumbers) > 0
		isKeptItself := i < KeptRevisions || slices.Contains(withFiles, v)
		if isKeptItself || isReferenced || recordsLoss {
			revisions = append(revisions, v)
			numbers[v.PromotesNumber] = true
		}
	}

	return revisions
}

// PrunableObjects returns the objects that pruning can delete. Version documents come first, so that an interruption never
// leaves a version without its files. The versions in "withFiles" keep their files and per-machine files, and those in
// "revisions" keep their documents. A version that a machine has installed also keeps its files.
func (r *Release) PrunableObjects(withFiles, revisions []*Revision) []Object {
	sets := r.EntrySetsToKeep(withFiles)
	keepsDocument := objectUsedByFunc(revisions)
	keepsFiles := objectUsedByFunc(r.PlusInstalledRevisions(withFiles))
	hasRevision := objectUsedByFunc(r.Revisions)

	var documents, parts []Object
	for _, o := range r.AuthorizedObjects {
		stays := true
		switch o.Kind {
		case KindVersion, KindVerdict:
			stays = keepsDocument(o)
		case KindFiles:
			stays = keepsFiles(o)
		case KindEntries, KindCopies:
			stays = sets[o.RevisionNumber]
		case KindIndex:
			stays = r.LatestVersionChange() == nil || r.Exists() || o.RevisionNumber > r.LastNumber()
		}

		abandoned := o.Kind != KindVersion && r.Rights.Now.Sub(time.UnixMilli(o.RevisionNumber)) > UploadGracePeriod && !r.hasUnknownSigner(o.RevisionNumber)
		switch {
		case stays, !hasRevision(o) && !abandoned:
		case o.Kind == KindVersion:
			documents = append(documents, o)
		default:
			parts = append(parts, o)
		}
	}

	return append(documents, parts...)
}

// objectUsedByFunc returns a function that reports whether one of the versions uses an object.
func objectUsedByFunc(versions []*Revision) func(Object) bool {
	byNumber := map[int64][]*Revision{}
	for _, v := range versions {
		for _, number := range []int64{v.Number, v.FilesRevision, v.EntriesRevision} {
			byNumber[number] = append(byNumber[number], v)
		}
	}
	return func(o Object) bool {
		return slices.ContainsFunc(byNumber[o.RevisionNumber], func(v *Revision) bool { return v.Uses(o) })
	}
}

// CheckFilesStored returns an error unless the depot still has a version's files and per-machine files. v.OpenedBody must not be
// nil.
func (r *Release) CheckFilesStored(v *Revision) error {
	lacksFiles := v.FilesRevision != 0 && len(slices.DeleteFunc(r.ObjectsOf(KindFiles, v.FilesRevision), Object.isPatch)) < len(v.OpenedBody.Files.ObjectMACs)
	begun := r.Revision(v.EntriesRevision)
	lacksEntries := begun != nil && len(r.ObjectsOf(KindEntries, v.EntriesRevision)) < begun.EntryPartsCount
	if lacksFiles || lacksEntries {
		return fault.New(fault.NotFound, "files_gone", "the depot no longer has the files for %s", v.Mark()).
			WithSteps(remedy.Fix("publish them again with fleet run --release"))
	}
	return nil
}

// Uses reports whether an object is a part of the revision.
func (r *Revision) Uses(o Object) bool {
	switch o.Kind {
	case KindFiles:
		return o.RevisionNumber == r.FilesRevision || o.RevisionNumber == r.Number // a promotion can have a patch
	case KindEntries, KindCopies:
		return o.RevisionNumber == r.EntriesRevision
	}
	return o.RevisionNumber == r.Number
}

// IsWrittenBy reports whether a key has stored an object.
func (r *Release) IsWrittenBy(o Object, fingerprint string) bool {
	if o.Kind != KindFiles {
		return o.SignerTag == SignerTag(fingerprint)
	}
	uploader := r.Revision(o.RevisionNumber)
	return uploader != nil && uploader.Signer == fingerprint
}

// PrunePlan says which revisions stay in the depot.
type PrunePlan struct {
	KeepFiles, KeepDocuments []*Revision
	NeedsSignedIndex         bool // documents will be removed, so an index must record that first
}

// PlanPruning decides what stays in the depot, keeping the files of up to "good" good versions. Only a
// member removes documents, because that requires an index, which a job cannot sign.
//
// "allowed" is false if nothing may be pruned, because the earlier versions may be needed again. That is so if the
// release has a gap, or if the revision that retired them (see OldestAssignableNumber) is not certain to be valid.
func (r *Release) PlanPruning(good int, byMember bool) (p PrunePlan, allowed bool) {
	floor := r.Revision(r.OldestAssignableNumber())
	isDoubtful := floor != nil && r.isDoubtfulFloor(floor)
	if isDoubtful || !r.HasNoBlockingGap() {
		return p, false
	}

	p.KeepFiles = r.RevisionsKeepingFiles(good)
	p.KeepDocuments = p.KeepFiles
	if r.Exists() {
		p.KeepDocuments = r.RevisionsKeepingDocuments(p.KeepFiles)
		p.NeedsSignedIndex = byMember && len(r.Revisions)-len(p.KeepDocuments) >= RevisionsPerIndex
		if !p.NeedsSignedIndex {
			p.KeepDocuments = r.Revisions
		}
	}

	return p, true
}

// isDoubtfulFloor reports whether the revision that retired the earlier versions may yet turn out to be invalid.
func (r *Release) isDoubtfulFloor(floor *Revision) bool {
	if !IsGood(floor) {
		return true
	}
	return floor.KeepsOnlySelected && r.Rights.WasDemoted(floor.Signer)
}

// GoodVersionsToKeep returns how many good versions keep their files. The depot's usage can be nil.
func (r *Release) GoodVersionsToKeep(usage *depot.Usage) int {
	if !r.IsLowOnSpace(usage) {
		return MaxGoodKept
	}
	return MinGoodKept
}

// IsDueForPruning reports whether the release has so many revisions that it may be worth signing an index to prune
// them.
func (r *Release) IsDueForPruning() bool {
	return r.HasNoBlockingGap() && len(r.Revisions) >= KeptRevisions+RevisionsPerIndex
}
