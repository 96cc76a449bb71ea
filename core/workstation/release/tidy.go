package release

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	// unfinishedFor is how long files and entries may wait for the document of their version.
	unfinishedFor = 24 * time.Hour
	// mostGood is how many good versions keep their files while the depot has room, and fewestGood how many do otherwise.
	mostGood, fewestGood = 20, 2
	// keptRevisions is how many of the latest revisions keep their documents. Older ones go once there are revisionsPerIndex of them.
	keptRevisions, revisionsPerIndex = 40, 10
)

// Conclusion is what has become of a version after its batch.
type Conclusion struct {
	Fate  string // a sentence, which can be empty
	Steps []Step // for the machines that have left the release
}

// Conclude records what has become of a version after its batch, and removes older ones. It reads the release again,
// because colleagues can have changed it while the batch ran.
func (b *Book) Conclude(ctx context.Context, sent Sent) (c Conclusion, _ error) {
	mark := sent.Version
	if b.Release(mark.Name).revision(sent.revision) == nil {
		return c, nil
	}
	var usage *depot.Usage
	var asking sync.WaitGroup
	asking.Go(func() { usage = b.client.DepotUsage(ctx) })
	fresh, err := b.reopen(ctx, mark.Name)
	asking.Wait()
	if err != nil {
		return c, err
	}
	r := fresh.Release(mark.Name)
	v := r.revision(sent.revision)
	if !mark.Removes() {
		c.Fate = r.fateOf(mark, v)
	}
	if v != nil && v.Only && v.state == Good {
		others := map[string]bool{}
		for _, m := range r.machines {
			others[m.ID] = !v.selects(m)
		}
		if c.Steps, err = fresh.leave(ctx, r, Sync{Only: others}); err != nil {
			return c, err
		}
	}
	return c, fresh.shelf.tidy(ctx, r, usage)
}

// tidy records what signed results show about a release, and removes what nobody needs. The depot's usage can be nil.
func (s *shelf) tidy(ctx context.Context, r *Release, usage *depot.Usage) error {
	if !r.isComplete() {
		return nil
	}
	err := s.writeVerdicts(ctx, r)
	switch {
	case depot.IsFull(err):
		if err := s.removeUnneeded(ctx, r, fewestGood); err != nil {
			return err
		}
		return s.writeVerdicts(ctx, r)
	case err != nil:
		return err
	case r.rings && !r.isCrowded(usage):
		return s.removeUnneeded(ctx, r, mostGood)
	}
	return s.removeUnneeded(ctx, r, fewestGood)
}

// removeUnneeded prunes a release, and keeps the files of this many good versions. A job removes only its own objects. In a
// team with rings it removes no revision, because that needs an index.
func (s *shelf) removeUnneeded(ctx context.Context, r *Release, good int) error {
	own, err := s.ownKey(r)
	if err != nil || !r.isComplete() {
		return err
	}
	if floor := r.revision(r.floor()); floor != nil && (!isGood(floor) || floor.Only && r.rights.wasNarrowed(floor.signer)) {
		return nil // the earlier versions may be needed again
	}
	isMember := own.Kind() == wire.SignerFull
	withFiles := r.needed(good)
	revisions := withFiles
	var oldIndexes []object
	if r.rings && r.exists() {
		revisions = r.neededRevisions(withFiles)
		if !isMember || len(r.revisions)-len(revisions) < revisionsPerIndex {
			revisions = r.revisions
		} else if oldIndexes, err = s.writeIndex(ctx, r, revisions); depot.IsFull(err) { // the files can go without an index
			revisions = r.revisions
			oldIndexes = nil
		} else if err != nil {
			return err
		}
	}
	unneeded := r.unneeded(withFiles, revisions)
	if !isMember {
		unneeded = slices.DeleteFunc(unneeded, func(o object) bool { return !r.isWrittenBy(o, own.Fingerprint) })
	}
	return s.remove(ctx, r, append(unneeded, oldIndexes...))
}

// pruneIfDue removes old documents for a member's command that has another purpose, so a failure is only a detail.
func (s *shelf) pruneIfDue(ctx context.Context, r *Release) {
	if !r.rings || !r.isComplete() || len(r.revisions) < keptRevisions+revisionsPerIndex {
		return
	}
	err := s.writeVerdicts(ctx, r)
	if err == nil {
		err = s.removeUnneeded(ctx, r, mostGood)
	}
	if err != nil {
		s.client.Progress.Verbosef("cannot remove the old documents of %s: %v", r.Name, err)
	}
}

// writeIndex records which revisions stay. It returns the earlier indexes, which the caller can remove.
func (s *shelf) writeIndex(ctx context.Context, r *Release, revisions []*Revision) (replaced []object, _ error) {
	index := indexDoc{header: s.header(kindIndex, r.Name, r.head()), Lost: r.lostSpans()}
	for _, v := range revisions {
		index.Kept = append(index.Kept, v.Number)
		index.Kept = append(index.Kept, slices.DeleteFunc(slices.Clone(v.Lost), r.wasRemoved)...) // a rollback must not skip them unnoticed
	}
	replaced = slices.DeleteFunc(r.objectsOf(kindIndex, 0), func(o object) bool { return o.number >= index.Number })
	return replaced, writeDocument(ctx, s, r, index, "the index of "+r.Name)
}

// needed returns the revisions that keep their files and entries: the versions that machines should have, are trying or may
// be downloading, the rollback target of each ring and each machine, and the latest "good" good versions.
func (r *Release) needed(good int) []*Revision {
	history, all := r.history(), r.candidates()
	kept := map[*Revision]bool{r.latest(): true}
	for _, v := range r.inForce() {
		kept[v] = true
		kept[find(history, func(earlier *Revision) bool {
			sameRing := !earlier.Rings || bytes.Equal(earlier.Scope, v.Scope)
			return v.canReturnTo(earlier) && sameRing
		})] = true
	}
	for _, m := range r.machines {
		a := all.assign(m)
		kept[a.latest] = true
		if r.rings && a.target != nil { // the machine may have come from another ring
			kept[find(history, func(earlier *Revision) bool { return a.target.canReturnTo(earlier) && earlier.selects(m) })] = true
		}
		for _, o := range slices.Concat(m.report.Orders, m.report.Repeats) {
			if o.Release != nil && o.Release.Name == r.Name && !wire.OrderEnded(o.State) {
				kept[r.revision(o.Release.Number)] = true
			}
		}
	}
	names, rings := map[string]bool{}, map[string]bool{}
	for _, v := range history {
		// A computer that knows more machines may be able to prove it.
		mayBeGood := v.state == Undecided || v.state == Unproven && v.batch != nil && v.batch.Counts.Succeeded >= v.proofsNeeded()
		mayBeTried := v.body == nil && !rings[string(v.Scope)]
		if mayBeTried || len(names) < good && (mayBeGood || isGood(v) && !names[v.Version]) {
			kept[v] = true
		}
		rings[string(v.Scope)] = true
		if isGood(v) {
			names[v.Version] = true
		}
	}
	for _, v := range r.revisions {
		kept[v.base] = kept[v.base] || kept[v]
	}
	return slices.DeleteFunc(slices.Clone(r.revisions), func(v *Revision) bool { return !kept[v] })
}

func (v *Revision) canReturnTo(earlier *Revision) bool {
	return isGood(earlier) && earlier.Mark().Number < v.Mark().Number && earlier.Version != v.Version
}

// neededSets returns the numbers of the sets from which machines can get entries for these versions: see setsFor.
func (r *Release) neededSets(withFiles []*Revision) map[int64]bool {
	sets := map[int64]bool{}
	oldest := r.head() + 1
	for _, v := range withFiles {
		if v.Entries != 0 {
			sets[v.Entries] = true
			oldest = min(oldest, v.Entries)
		}
	}
	if !r.rings || !r.exists() {
		return sets
	}
	for _, m := range r.machines {
		if entry := m.has(r.Name).Entry; entry != 0 {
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
	for _, v := range r.history() { // a set serves its ring until a later --each for the same ring is good
		if isGood(v) && v.Entries != 0 && (v.Entries == v.Number || !v.Rings) && !rings[r.ringKey(v)] {
			rings[r.ringKey(v)] = true
			sets[v.Entries] = true
			oldestOfRing = min(oldestOfRing, v.Entries)
		}
	}
	for _, v := range r.revisions {
		if v.Entries > oldest || v.NewEntries && v.Entries > oldestOfRing {
			sets[v.Entries] = true
		}
	}
	return sets
}

// neededRevisions returns the revisions whose documents stay in a team with rings.
func (r *Release) neededRevisions(withFiles []*Revision) (revisions []*Revision) {
	sets := r.neededSets(withFiles)
	withFiles = r.withInstalled(withFiles)
	numbers := map[int64]bool{r.floor(): true}
	for i, v := range r.revisions {
		takesBack := slices.Contains(withFiles, r.revision(v.TakesBack))
		namesSet := sets[v.Number] || !v.Rings && sets[v.Entries]
		if i < keptRevisions || slices.Contains(withFiles, v) || namesSet || len(v.Lost) > 0 || numbers[v.Number] || takesBack {
			revisions = append(revisions, v)
			numbers[v.Promotes] = true
		}
	}
	return revisions
}

// unneeded returns the objects that can go, with the documents of revisions first. The versions in "withFiles" keep their files
// and entries, and those in "revisions" keep their documents. A version that a machine has also keeps its files.
func (r *Release) unneeded(withFiles, revisions []*Revision) []object {
	sets := r.neededSets(withFiles)
	keepsDocument := usedBy(revisions)
	keepsFiles := usedBy(r.withInstalled(withFiles))
	hasRevision := usedBy(r.revisions)
	var documents, parts []object
	for _, o := range r.objects {
		stays := true
		switch o.kind {
		case kindVersion, kindVerdict:
			stays = keepsDocument(o)
		case kindFiles:
			stays = keepsFiles(o)
		case kindEntries, kindCopies:
			stays = sets[o.number]
		case kindIndex:
			stays = r.latest() == nil || r.exists() || o.number > r.head()
		}
		abandoned := o.kind != kindVersion && r.rights.now.Sub(time.UnixMilli(o.number)) > unfinishedFor && !r.hasUnknownKey(o.number)
		switch {
		case stays, !hasRevision(o) && !abandoned:
		case o.kind == kindVersion:
			documents = append(documents, o)
		default:
			parts = append(parts, o)
		}
	}
	return append(documents, parts...)
}

// usedBy returns a function that reports whether one of the versions uses an object.
func usedBy(versions []*Revision) func(object) bool {
	byNumber := map[int64][]*Revision{}
	for _, v := range versions {
		for _, number := range []int64{v.Number, v.Files, v.Entries} {
			byNumber[number] = append(byNumber[number], v)
		}
	}
	return func(o object) bool {
		return slices.ContainsFunc(byNumber[o.number], func(v *Revision) bool { return v.uses(o) })
	}
}

// checkFiles returns an error unless the depot still has the files and entries of a version whose body is open.
func (r *Release) checkFiles(v *Revision) error {
	lacksFiles := v.Files != 0 && len(slices.DeleteFunc(r.objectsOf(kindFiles, v.Files), object.isPatch)) < len(v.body.Files.MACs)
	begun := r.revision(v.Entries)
	if lacksFiles || begun != nil && len(r.objectsOf(kindEntries, v.Entries)) < begun.EntryParts {
		return fault.New(fault.NotFound, "files_gone", "the depot no longer has the files of %s", v.Mark()).WithSteps(remedy.Fix("publish them again with fleet run --release"))
	}
	return nil
}

func (v *Revision) uses(o object) bool {
	switch o.kind {
	case kindFiles:
		return o.number == v.Files || o.number == v.Number // a promotion can have a patch
	case kindEntries, kindCopies:
		return o.number == v.Entries
	}
	return o.number == v.Number
}

func (r *Release) isWrittenBy(o object, fingerprint string) bool {
	if o.kind != kindFiles {
		return o.signer == signerTag(fingerprint)
	}
	uploader := r.revision(o.number)
	return uploader != nil && uploader.signer == fingerprint
}
