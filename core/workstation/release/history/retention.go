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

// IsCrowded reports whether the depot, or the share of a job that has files in this release, has no room for spare versions.
func (r *Release) IsCrowded(usage *depot.Usage) bool {
	if usage == nil {
		return false
	}
	return usage.IsCrowded() || slices.ContainsFunc(usage.Shares, func(share depot.Share) bool {
		return share.IsCrowded() && Find(r.Revisions, func(v *Revision) bool { return v.Signer == share.Key }) != nil
	})
}

// onMachines returns the revisions that machines have, and those that their hotfixes have replaced.
func (r *Release) onMachines() (list []*Revision) {
	marks := map[int64]bool{}
	frozen := map[*Revision]bool{} // a frozen machine may belong to its version only by a promotion
	for _, m := range r.Machines {
		marks[m.Installed(r.Name).Number] = true
		frozen[r.FrozenAt(m)] = true
	}
	for _, v := range r.Revisions {
		if marks[v.Number] || frozen[v] {
			list = append(list, v)
			list = append(list, r.replacedBy(v)...)
		}
	}
	return list
}

// WithInstalled adds the result of onMachines, because the next patch starts from one of those versions, or a rollback
// returns to it.
func (r *Release) WithInstalled(needed []*Revision) []*Revision {
	if !r.HasRings || !r.Exists() {
		return needed
	}
	numbers := map[int64]bool{}
	for _, v := range slices.Concat(needed, r.onMachines()) {
		numbers[v.Number] = true
	}
	return slices.DeleteFunc(slices.Clone(r.Revisions), func(v *Revision) bool { return !numbers[v.Number] })
}

const (
	// UnfinishedFor is how long files and entries may wait for the document of their version.
	UnfinishedFor = 24 * time.Hour
	// MostGood is how many good versions keep their files while the depot has room, and FewestGood how many do otherwise.
	MostGood, FewestGood = 20, 2
	// KeptRevisions is how many of the latest revisions keep their documents. Older ones go once there are RevisionsPerIndex of them.
	KeptRevisions, RevisionsPerIndex = 40, 10
)

// Needed returns the revisions that keep their files and entries: the versions that machines should have, are trying or may
// be downloading, the rollback target of each ring and each machine, and the latest "good" good versions.
func (r *Release) Needed(good int) []*Revision {
	versions, all := r.Versions(), r.Candidates()
	kept := map[*Revision]bool{r.Latest(): true}
	for _, v := range r.InForce() {
		kept[v] = true
		kept[Find(versions, func(earlier *Revision) bool {
			sameRing := !earlier.Rings || bytes.Equal(earlier.Scope, v.Scope)
			return v.canReturnTo(earlier) && sameRing
		})] = true
	}
	for _, m := range r.Machines {
		a := all.Assign(m)
		kept[a.Latest] = true
		if r.HasRings && a.Target != nil { // the machine may have come from another ring
			kept[Find(versions, func(earlier *Revision) bool { return a.Target.canReturnTo(earlier) && earlier.Selects(m) })] = true
		}
		for _, o := range slices.Concat(m.Report.Orders, m.Report.Repeats) {
			if o.Release != nil && o.Release.Name == r.Name && !wire.OrderEnded(o.State) {
				kept[r.Revision(o.Release.Number)] = true
			}
		}
	}
	names, rings := map[string]bool{}, map[string]bool{}
	for _, v := range versions {
		// A computer that knows more machines may be able to prove it.
		mayBeGood := v.State == Undecided || (v.State == Unproven && v.Batch != nil && v.Batch.Counts.Succeeded >= v.ProofsNeeded())
		mayBeTried := v.Content == nil && !rings[string(v.Scope)]
		isNewGoodName := IsGood(v) && !names[v.Version]
		fitsQuota := len(names) < good && (mayBeGood || isNewGoodName)
		if mayBeTried || fitsQuota {
			kept[v] = true
		}
		rings[string(v.Scope)] = true
		if IsGood(v) {
			names[v.Version] = true
		}
	}
	for _, v := range r.Revisions {
		kept[v.Base] = kept[v.Base] || kept[v]
	}
	return slices.DeleteFunc(slices.Clone(r.Revisions), func(v *Revision) bool { return !kept[v] })
}

func (v *Revision) canReturnTo(earlier *Revision) bool {
	return IsGood(earlier) && earlier.Mark().Number < v.Mark().Number && earlier.Version != v.Version
}

// NeededSets returns the numbers of the sets from which machines can get entries for these versions: see SetsFor.
func (r *Release) NeededSets(withFiles []*Revision) map[int64]bool {
	sets := map[int64]bool{}
	oldest := r.Head() + 1
	for _, v := range withFiles {
		if v.Entries != 0 {
			sets[v.Entries] = true
			oldest = min(oldest, v.Entries)
		}
	}
	if !r.HasRings || !r.Exists() {
		return sets
	}
	for _, m := range r.Machines {
		if entry := m.Installed(r.Name).Entry; entry != 0 {
			sets[entry] = true
		}
	}
	for _, v := range r.onMachines() {
		if v.Entries != 0 { // a dead machine must not also keep all later sets
			sets[v.Entries] = true
		}
	}
	oldestOfRing := oldest
	rings := map[string]bool{}
	for _, v := range r.Versions() { // a set serves its ring until a later --each for the same ring is good
		bringsSet := v.Entries != 0 && (v.Entries == v.Number || !v.Rings)
		if IsGood(v) && bringsSet && !rings[r.ringKey(v)] {
			rings[r.ringKey(v)] = true
			sets[v.Entries] = true
			oldestOfRing = min(oldestOfRing, v.Entries)
		}
	}
	for _, v := range r.Revisions {
		if v.Entries > oldest || (v.NewEntries && v.Entries > oldestOfRing) {
			sets[v.Entries] = true
		}
	}
	return sets
}

// NeededRevisions returns the revisions whose documents stay in a team with rings.
func (r *Release) NeededRevisions(withFiles []*Revision) (revisions []*Revision) {
	sets := r.NeededSets(withFiles)
	withFiles = r.WithInstalled(withFiles)
	numbers := map[int64]bool{r.Floor(): true}
	for i, v := range r.Revisions {
		takesBack := slices.Contains(withFiles, r.Revision(v.TakesBack))
		namesSet := sets[v.Number] || (!v.Rings && sets[v.Entries])
		isReferenced := namesSet || takesBack || numbers[v.Number]
		recordsLoss := len(v.Lost) > 0
		if i < KeptRevisions || slices.Contains(withFiles, v) || isReferenced || recordsLoss {
			revisions = append(revisions, v)
			numbers[v.Promotes] = true
		}
	}
	return revisions
}

// Unneeded returns the objects that can go, with the documents of revisions first. The versions in "withFiles" keep their files
// and entries, and those in "revisions" keep their documents. A version that a machine has also keeps its files.
func (r *Release) Unneeded(withFiles, revisions []*Revision) []Object {
	sets := r.NeededSets(withFiles)
	keepsDocument := usedBy(revisions)
	keepsFiles := usedBy(r.WithInstalled(withFiles))
	hasRevision := usedBy(r.Revisions)
	var documents, parts []Object
	for _, o := range r.Objects {
		stays := true
		switch o.Kind {
		case KindVersion, KindVerdict:
			stays = keepsDocument(o)
		case KindFiles:
			stays = keepsFiles(o)
		case KindEntries, KindCopies:
			stays = sets[o.Number]
		case KindIndex:
			stays = r.Latest() == nil || r.Exists() || o.Number > r.Head()
		}
		abandoned := o.Kind != KindVersion && r.Rights.Now.Sub(time.UnixMilli(o.Number)) > UnfinishedFor && !r.hasUnknownKey(o.Number)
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

// usedBy returns a function that reports whether one of the versions uses an object.
func usedBy(versions []*Revision) func(Object) bool {
	byNumber := map[int64][]*Revision{}
	for _, v := range versions {
		for _, number := range []int64{v.Number, v.Files, v.Entries} {
			byNumber[number] = append(byNumber[number], v)
		}
	}
	return func(o Object) bool {
		return slices.ContainsFunc(byNumber[o.Number], func(v *Revision) bool { return v.Uses(o) })
	}
}

// CheckFiles returns an error unless the depot still has the files and entries of a version whose body is open.
func (r *Release) CheckFiles(v *Revision) error {
	lacksFiles := v.Files != 0 && len(slices.DeleteFunc(r.ObjectsOf(KindFiles, v.Files), Object.isPatch)) < len(v.Content.Files.MACs)
	begun := r.Revision(v.Entries)
	if lacksFiles || (begun != nil && len(r.ObjectsOf(KindEntries, v.Entries)) < begun.EntryParts) {
		return fault.New(fault.NotFound, "files_gone", "the depot no longer has the files for %s", v.Mark()).WithSteps(remedy.Fix("publish them again with fleet run --release"))
	}
	return nil
}

// Uses reports whether an object is a part of the revision.
func (v *Revision) Uses(o Object) bool {
	switch o.Kind {
	case KindFiles:
		return o.Number == v.Files || o.Number == v.Number // a promotion can have a patch
	case KindEntries, KindCopies:
		return o.Number == v.Entries
	}
	return o.Number == v.Number
}

// IsWrittenBy reports whether a key has stored an object.
func (r *Release) IsWrittenBy(o Object, fingerprint string) bool {
	if o.Kind != KindFiles {
		return o.Signer == SignerTag(fingerprint)
	}
	uploader := r.Revision(o.Number)
	return uploader != nil && uploader.Signer == fingerprint
}

// Pruning says which revisions stay in the depot.
type Pruning struct {
	WithFiles, Documents []*Revision
	NeedsIndex           bool // documents go that only an index excuses
}

// PlanPruning keeps the files of this many good versions. In a team with rings, a job removes no revision, because that needs
// an index. "allowed" is false if earlier versions may be needed again.
func (r *Release) PlanPruning(good int, byMember bool) (p Pruning, allowed bool) {
	floor := r.Revision(r.Floor())
	isDoubtful := floor != nil && (!IsGood(floor) || (floor.Only && r.Rights.WasNarrowed(floor.Signer)))
	if isDoubtful || !r.IsComplete() {
		return p, false
	}
	p.WithFiles = r.Needed(good)
	p.Documents = p.WithFiles
	if r.HasRings && r.Exists() {
		p.Documents = r.NeededRevisions(p.WithFiles)
		p.NeedsIndex = byMember && len(r.Revisions)-len(p.Documents) >= RevisionsPerIndex
		if !p.NeedsIndex {
			p.Documents = r.Revisions
		}
	}
	return p, true
}

// GoodToKeep returns how many good versions keep their files. The depot's usage can be nil.
func (r *Release) GoodToKeep(usage *depot.Usage) int {
	if r.HasRings && !r.IsCrowded(usage) {
		return MostGood
	}
	return FewestGood
}

// HasOldDocuments reports whether pruning is worth an index.
func (r *Release) HasOldDocuments() bool {
	return r.HasRings && r.IsComplete() && len(r.Revisions) >= KeptRevisions+RevisionsPerIndex
}
