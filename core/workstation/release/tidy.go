package release

import (
	"bytes"
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	// unfinishedFor is how long files and entries may wait for the document of their version.
	unfinishedFor = 24 * time.Hour
	// mostGood is how many good versions keep their files while the depot has room, and fewestGood how many do otherwise.
	mostGood, fewestGood = 20, 2
	// crowdedPercent is how full a depot is that has no room for spare versions.
	crowdedPercent = 70
	// keptLinks is how many of the latest links keep their documents. Older ones go once there are linksPerIndex of them.
	keptLinks, linksPerIndex = 40, 10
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
	if b.Release(mark.Name).version(sent.link) == nil {
		return c, nil
	}
	fresh, err := Open(ctx, b.client, mark.Name)
	if err != nil {
		return c, err
	}
	r := fresh.Release(mark.Name)
	v := r.version(sent.link)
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
	return c, fresh.shelf.tidy(ctx, r)
}

// tidy records what signed results show about a release, and removes what nobody needs.
func (s *shelf) tidy(ctx context.Context, r *Release) error {
	if !r.isComplete() {
		return nil
	}
	if err := s.writeVerdicts(ctx, r); err != nil {
		return err
	}
	if r.rings && !s.isCrowded(ctx) {
		return s.removeUnneeded(ctx, r, mostGood)
	}
	return s.removeUnneeded(ctx, r, fewestGood)
}

func (s *shelf) isCrowded(ctx context.Context) bool {
	builtIn, isBuiltIn := s.client.Depot.BuiltIn()
	if !isBuiltIn {
		return false
	}
	usage, err := builtIn.Usage(ctx)
	return err == nil && usage.Percent() >= crowdedPercent
}

// removeUnneeded keeps the files of this many good versions. A job removes only what it has written, and with rings no
// link, because it cannot sign an index.
func (s *shelf) removeUnneeded(ctx context.Context, r *Release, good int) error {
	own, err := s.ownKey(r)
	if err != nil || !r.isComplete() {
		return err
	}
	if floor := r.version(r.floor()); floor != nil && (!isGood(floor) || floor.Only && r.rights.wasNarrowed(floor.signer)) {
		return nil // the earlier versions may be needed again
	}
	isMember := own.Kind() == wire.SignerFull
	whole := r.needed(good)
	links := whole
	var oldIndexes []object
	if r.rings && r.exists() {
		links = r.neededLinks(whole)
		if !isMember || len(r.versions)-len(links) < linksPerIndex {
			links = r.versions
		} else if oldIndexes, err = s.writeIndex(ctx, r, links); err != nil {
			return err
		}
	}
	unneeded := r.unneeded(whole, links)
	if !isMember {
		unneeded = slices.DeleteFunc(unneeded, func(o object) bool { return !r.isWrittenBy(o, own.Fingerprint) })
	}
	return s.remove(ctx, r, append(unneeded, oldIndexes...))
}

// writeIndex returns the indexes that the new one replaces.
func (s *shelf) writeIndex(ctx context.Context, r *Release, links []*Version) (replaced []object, _ error) {
	index := indexDoc{header: s.header(kindIndex, r.Name, r.head()), Lost: r.lostSpans()}
	for _, v := range links {
		index.Kept = append(index.Kept, v.Number)
		index.Kept = append(index.Kept, slices.DeleteFunc(slices.Clone(v.Lost), r.wasRemoved)...) // they stay a gap for the way back
	}
	replaced = slices.DeleteFunc(r.objectsOf(kindIndex, 0), func(o object) bool { return o.number >= index.Number })
	return replaced, writeDocument(ctx, s, r, index, "the index of "+r.Name)
}

// needed returns the links that keep their files and entries: those that machines should have, are trying or may be
// downloading, the way back of each ring, and the last good versions up to the given count.
func (r *Release) needed(good int) []*Version {
	history, all := r.history(), r.candidates()
	kept := map[*Version]bool{r.latest(): true}
	for _, v := range r.inForce() {
		kept[v] = true
		kept[find(history, func(earlier *Version) bool {
			sameRing := !earlier.Rings || bytes.Equal(earlier.Scope, v.Scope)
			return isGood(earlier) && earlier.Mark().Number < v.Mark().Number && earlier.Version != v.Version && sameRing
		})] = true
	}
	for _, m := range r.machines {
		kept[all.assign(m).latest] = true
		for _, o := range slices.Concat(m.report.Orders, m.report.Repeats) {
			if o.Release != nil && o.Release.Name == r.Name && !wire.OrderEnded(o.State) {
				kept[r.version(o.Release.Number)] = true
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
	for _, v := range r.versions {
		kept[v.base] = kept[v.base] || kept[v]
	}
	return slices.DeleteFunc(slices.Clone(r.versions), func(v *Version) bool { return !kept[v] })
}

// neededSets returns the numbers of the sets from which machines can get entries for these versions: see setsFor.
func (r *Release) neededSets(whole []*Version) map[int64]bool {
	sets := map[int64]bool{}
	oldest := r.head() + 1
	for _, v := range whole {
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
	oldestOfRing := oldest
	rings := map[string]bool{}
	for _, v := range r.history() { // a set serves its ring until a later --each for the same ring is good
		if isGood(v) && v.Entries != 0 && (v.Entries == v.Number || !v.Rings) && !rings[r.ringKey(v)] {
			rings[r.ringKey(v)] = true
			sets[v.Entries] = true
			oldestOfRing = min(oldestOfRing, v.Entries)
		}
	}
	for _, v := range r.versions {
		if v.Entries > oldest || v.NewEntries && v.Entries > oldestOfRing {
			sets[v.Entries] = true
		}
	}
	return sets
}

// neededLinks returns the links whose documents stay in a team with rings.
func (r *Release) neededLinks(whole []*Version) (links []*Version) {
	sets := r.neededSets(whole)
	numbers := map[int64]bool{r.floor(): true}
	for i, v := range r.versions {
		takesBack := slices.Contains(whole, r.version(v.TakesBack))
		namesSet := sets[v.Number] || !v.Rings && sets[v.Entries]
		if i < keptLinks || slices.Contains(whole, v) || namesSet || len(v.Lost) > 0 || numbers[v.Number] || takesBack {
			links = append(links, v)
			numbers[v.Promotes] = true
		}
	}
	return links
}

// unneeded returns the objects that can go, with the documents of links first. The versions in "whole" keep their files
// and entries, and those in "links" keep their documents.
func (r *Release) unneeded(whole, links []*Version) []object {
	sets := r.neededSets(whole)
	var documents, parts []object
	for _, o := range r.objects {
		usedBy := func(versions []*Version) bool {
			return find(versions, func(v *Version) bool { return v.uses(o) }) != nil
		}
		stays := true
		switch o.kind {
		case kindVersion, kindVerdict:
			stays = usedBy(links)
		case kindFiles:
			stays = usedBy(whole)
		case kindEntries, kindCopies:
			stays = sets[o.number]
		case kindIndex:
			stays = r.latest() == nil || r.exists() || o.number > r.head()
		}
		abandoned := o.kind != kindVersion && r.rights.now.Sub(time.UnixMilli(o.number)) > unfinishedFor && !r.hasUnknownKey(o.number)
		switch {
		case stays, !usedBy(r.versions) && !abandoned:
		case o.kind == kindVersion:
			documents = append(documents, o)
		default:
			parts = append(parts, o)
		}
	}
	return append(documents, parts...)
}

// checkFiles returns an error unless the depot still has the files and entries of a version whose body is open.
func (r *Release) checkFiles(v *Version) error {
	lacksFiles := v.Files != 0 && len(r.objectsOf(kindFiles, v.Files)) < len(v.body.Files.MACs)
	begun := r.version(v.Entries)
	if lacksFiles || begun != nil && len(r.objectsOf(kindEntries, v.Entries)) < begun.EntryParts {
		return fault.New(fault.NotFound, "files_gone", "the depot no longer has the files of %s", v.Mark()).WithSteps(remedy.Fix("publish them again with fleet run --release"))
	}
	return nil
}

func (v *Version) uses(o object) bool {
	switch o.kind {
	case kindFiles:
		return o.number == v.Files
	case kindEntries, kindCopies:
		return o.number == v.Entries
	}
	return o.number == v.Number
}

func (r *Release) isWrittenBy(o object, fingerprint string) bool {
	if o.kind != kindFiles {
		return o.signer == signerTag(fingerprint)
	}
	uploader := r.version(o.number)
	return uploader != nil && uploader.signer == fingerprint
}
