package storage

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/workstation/release/history"
)

// Pruning a release takes a member's signature, so if members only ever list releases, a job's builds pile up and
// listing gets slow. A command that only lists therefore prunes its own view. After verifying all documents once, it
// saves an excerpt, which records the ones that pruning would keep. The next listing opens only those, and newer ones.
//
// The invariant: an excerpt skips only documents that this workstation has verified and found unneeded, and only while
//
//   - the depot lists exactly the same objects for them, so that a lost or late document still shows;
//   - the team's keys and machines are unchanged;
//   - the good versions that make them unneeded are still good and not held;
//   - no machine has or awaits one of them.
//
// Otherwise the command reads everything again. Commands that sign never use an excerpt.

// excerptSuffix follows the release's name in the name of an excerpt's file. No release name contains a dot.
const excerptSuffix = ".excerpt"

// excerpt records which revisions of a long release a listing can skip, and caches the documents of the others.
type excerpt struct {
	SkipThroughHeadNumber int64         `json:"head"`    // the excerpt skips the revisions up to this number,
	KeptRevisions         []int64       `json:"kept"`    // except for these
	MissingNumbers        []int64       `json:"missing"` // the result of unknownNumbersOnMachines for the whole release
	ValidityDigest        string        `json:"digest"`  // see Shelf.excerptDigest
	UsableGoodRevisions   []int64       `json:"usable"`  // the kept revisions that were good and not held
	Documents             documentCache `json:"documents"`

	skippedObjects []history.Object
}

func (e *excerpt) skips(o history.Object) bool {
	isDocument := o.Kind == history.KindVersion || o.Kind == history.KindVerdict
	return isDocument && o.RevisionNumber <= e.SkipThroughHeadNumber && !slices.Contains(e.KeptRevisions, o.RevisionNumber)
}

func isGoodAndNotHeld(r *history.Release, v *history.Revision) bool {
	return v != nil && history.IsGood(v) && r.CheckNotHeld(v) == nil
}

// unknownNumbersOnMachines returns the numbers that machines have or await, and for which the release has no revision.
func unknownNumbersOnMachines(r *history.Release) (numbers []int64) {
	for _, m := range r.TeamMachines {
		has := m.InstalledVersion(r.Name)
		numbers = append(numbers, has.Number, has.EachEntryNumber, m.VersionFromFormerID(r.Name).Number)
		for _, o := range m.Report.Orders {
			if history.IsOrderOf(o, r.Name) && releasestate.IsOrderOpen(&o) {
				numbers = append(numbers, o.Release.Number)
			}
		}
	}
	slices.Sort(numbers)
	return slices.DeleteFunc(slices.Compact(numbers), func(number int64) bool { return number == 0 || r.Revision(number) != nil })
}

// isValidFor reports whether the excerpt is still valid for a release that was just read with it. It is not if there is a
// gap, a machine needs a skipped revision, or a kept version is no longer usable.
func (e *excerpt) isValidFor(r *history.Release) bool {
	needsMore := slices.ContainsFunc(unknownNumbersOnMachines(r), func(number int64) bool { return !slices.Contains(e.MissingNumbers, number) })
	lostGood := slices.ContainsFunc(e.UsableGoodRevisions, func(number int64) bool { return !isGoodAndNotHeld(r, r.Revision(number)) })
	return len(r.Gaps) == 0 && !needsMore && !lostGood
}

// explainsGap reports whether a gap is only a revision that the excerpt skips. e can be nil.
func (e *excerpt) explainsGap(gap history.Gap) bool {
	return e != nil && slices.ContainsFunc(e.skippedObjects, func(o history.Object) bool {
		return o.Kind == history.KindVersion && o.RevisionNumber == gap.RevisionNumber
	})
}

// excerptDigest hashes the team's keys and directory revision, and the depot's listing of the skipped objects. If the
// result changes, the excerpt is discarded.
func (s *Shelf) excerptDigest(r *history.Release, skipped []history.Object) string {
	h := sha256.New()
	keys, _ := json.Marshal(r.Rights.CurrentKeys) // cannot fail
	fmt.Fprintln(h, s.Team.Chain.CurrentListPin, s.Team.MachinesRevision, string(keys))

	var line []byte
	for _, o := range skipped {
		item := s.listing[o.Name]
		line = append(append(line[:0], o.Name...), 0)
		line = binary.AppendVarint(line, item.Size)
		line = binary.AppendVarint(line, item.StoredAt.UnixNano())
		h.Write(line)
	}

	return fmt.Sprintf("%x", h.Sum(nil))
}

// ReadForListing is Shelf.Read for a command that signs nothing. The releases may omit revisions that pruning would remove.
func (s *Shelf) ReadForListing(ctx context.Context, names []string) ([]*history.Release, error) {
	s.excerpts = map[string]*excerpt{}
	releases, err := s.Read(ctx, names)
	isMisfit := func(r *history.Release) bool { return s.excerpts[r.Name] != nil && !s.excerpts[r.Name].isValidFor(r) }
	if err == nil && slices.ContainsFunc(releases, isMisfit) {
		for _, r := range releases {
			if isMisfit(r) {
				s.removeExcerpt(r.Name)
			}
		}
		s.excerpts = nil
		s.ReadCache = newReadCache(s.Client)
		releases, err = s.Read(ctx, names)
	}

	for _, r := range releases {
		s.updateExcerpt(r)
	}

	return releases, err
}

// dropObjectsExcerptSkips loads a release's excerpt and, if its digest still matches, removes the skipped objects from
// r.AuthorizedObjects, so that they are never opened.
func (s *Shelf) dropObjectsExcerptSkips(r *history.Release) {
	if s.excerpts == nil {
		return
	}

	e := new(excerpt)
	path, err := cachePath(s.Client, r.Name+excerptSuffix)
	if err != nil || !readJSON(path, maxCacheBytes, e) {
		return
	}

	var kept []history.Object
	e.skippedObjects = make([]history.Object, 0, len(r.AuthorizedObjects))
	for _, o := range r.AuthorizedObjects {
		if e.skips(o) {
			e.skippedObjects = append(e.skippedObjects, o)
		} else {
			kept = append(kept, o)
		}
	}

	if e.ValidityDigest != s.excerptDigest(r, e.skippedObjects) {
		s.removeExcerpt(r.Name)
		return
	}

	r.AuthorizedObjects = kept
	s.cacheByRelease[r.Name] = e.Documents
	s.excerpts[r.Name] = e
}

// updateExcerpt saves a new excerpt if the release has enough old revisions that a member would prune it.
func (s *Shelf) updateExcerpt(r *history.Release) {
	isUnreadable := func(v *history.Revision) bool { return v.OpenedBody == nil }
	if !r.IsDueForPruning() || len(r.Gaps) > 0 || slices.ContainsFunc(r.Revisions, isUnreadable) {
		return
	}

	stays, allowed := r.PlanPruning(history.MaxGoodKept, true)
	if !allowed || !stays.NeedsSignedIndex {
		return
	}

	e := &excerpt{SkipThroughHeadNumber: r.LastNumber(), MissingNumbers: unknownNumbersOnMachines(r), Documents: maps.Clone(s.cacheByRelease[r.Name])}
	for _, v := range stays.KeepDocuments {
		e.KeptRevisions = append(e.KeptRevisions, v.Number)
		if isGoodAndNotHeld(r, v) {
			e.UsableGoodRevisions = append(e.UsableGoodRevisions, v.Number)
		}
	}

	if earlier := s.excerpts[r.Name]; earlier != nil {
		e.skippedObjects = slices.Clone(earlier.skippedObjects)
	}

	for _, o := range r.AuthorizedObjects {
		if e.skips(o) {
			e.skippedObjects = append(e.skippedObjects, o)
			delete(e.Documents, o.Name)
		}
	}

	slices.SortFunc(e.skippedObjects, func(a, b history.Object) int { return strings.Compare(a.Name, b.Name) }) // as in a listing
	e.ValidityDigest = s.excerptDigest(r, e.skippedObjects)
	saveCacheFile(s.Client, r.Name+excerptSuffix, e)
}

func (s *Shelf) removeExcerpt(release string) {
	if path, err := cachePath(s.Client, release+excerptSuffix); err == nil {
		os.Remove(path) // if this fails, the next command rejects the excerpt again
	}
}
