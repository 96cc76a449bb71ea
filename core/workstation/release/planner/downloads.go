package planner

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
)

const (
	// MinPatchableSize is the smallest archive, in bytes, for which fleet makes patches.
	MinPatchableSize = 64 << 10
	maxPatchBases    = 3
)

// InstalledFiles describes the files that a machine has installed, from which a patch can start.
type InstalledFiles struct {
	MachineName   string
	VersionNumber int64 // of the installed version, or 0
	// ArchiveDigest is the digest of that version's archive. It is empty if the command cannot read it.
	ArchiveDigest string
}

// HasUnreadableBase reports whether the machine could use a patch, if only the command could read its installed files.
func (f InstalledFiles) HasUnreadableBase() bool {
	return f.VersionNumber != 0 && f.ArchiveDigest == ""
}

// ChoosePatchBases chooses the archives to make patches from: up to maxPatchBases of those that the most machines have, preferring
// the later version in a tie. It skips the digests in "covered", which are the target itself and the bases of existing
// patches.
func ChoosePatchBases(covered []string, machines []InstalledFiles) []string {
	counts := map[string]int{}
	latest := map[string]int64{}
	for _, m := range machines {
		if m.ArchiveDigest != "" && !slices.Contains(covered, m.ArchiveDigest) {
			counts[m.ArchiveDigest]++
			latest[m.ArchiveDigest] = max(latest[m.ArchiveDigest], m.VersionNumber)
		}
	}

	bases := slices.SortedFunc(maps.Keys(counts), func(a, b string) int {
		return cmp.Or(cmp.Compare(counts[b], counts[a]), cmp.Compare(latest[b], latest[a]))
	})
	return bases[:min(len(bases), maxPatchBases)]
}

// SortPatches puts the patch from bases[0] first, because older agents try only the first patch. A patch with no base
// works on every machine but is the largest, so it comes last.
func SortPatches(patches []*depot.ShelfPatch, bases []string) {
	rank := func(p *depot.ShelfPatch) int {
		switch {
		case p.BaseSHA256 == "":
			return 2
		case slices.Index(bases, p.BaseSHA256) == 0:
			return 0
		}
		return 1
	}
	slices.SortStableFunc(patches, func(a, b *depot.ShelfPatch) int { return cmp.Compare(rank(a), rank(b)) })
}

// WantsBaselessPatch reports whether to also store the whole archive as a patch with no base, for machines that no
// other patch fits. Patches use Zstandard, which is about a fifth smaller than the archive's DEFLATE, so this pays off
// for large archives that compress well.
func WantsBaselessPatch(target *depot.ShelfArchive, bases []string, machines []InstalledFiles) bool {
	const least = 1 << 20
	useful := append([]string{target.ArchiveSHA256}, bases...)
	gains := func(m InstalledFiles) bool { return m.whyFullDownload(useful) != "" }
	return target.StoredBytes >= least && target.StoredBytes < target.SizeBytes/2 && slices.ContainsFunc(machines, gains)
}

// whyFullDownload returns why a machine must download the whole archive, or "" if it need not. "useful" lists the digests of
// the target and of its patches' bases.
func (f InstalledFiles) whyFullDownload(useful []string) string {
	switch {
	case f.VersionNumber == 0:
		return "no earlier version is installed"
	case f.HasUnreadableBase():
		return "this key cannot read the files of the installed version"
	case !slices.Contains(useful, f.ArchiveDigest):
		return "there is no patch from the installed version"
	}
	return ""
}

// FullDownloadNotes returns notes that tell the user which machines must download the whole version, with one note for
// each reason.
func FullDownloadNotes(size int64, useful []string, machines []InstalledFiles) (notes []string) {
	if size < MinPatchableSize {
		return nil
	}

	names := map[string][]string{}
	for _, m := range machines {
		if why := m.whyFullDownload(useful); why != "" {
			names[why] = append(names[why], m.MachineName)
		}
	}

	for _, why := range slices.Sorted(maps.Keys(names)) {
		notes = append(notes, fmt.Sprintf("%s the whole version (%s before compression), because %s: %s",
			phrase.CountWithNoun(len(names[why]), "machine downloads", "machines download"), phrase.DecimalSize(size), why, nameset.Summarize(names[why], 5)))
	}

	return notes
}
