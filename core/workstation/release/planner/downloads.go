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
	// MinPatched is the size from which an archive is worth a patch, in bytes.
	MinPatched = 64 << 10
	maxBases   = 3
)

// Holding says which files of a release a machine has.
type Holding struct {
	Machine string
	Number  int64 // of the installed version, or 0
	// Files is the digest of that version's archive. It is empty if the command cannot read it.
	Files    string
	OldAgent bool // it applies no patches
}

// IsUnreadable reports whether the machine could use a patch, if only the command could read its installed files.
func (m Holding) IsUnreadable() bool { return m.Number != 0 && m.Files == "" && !m.OldAgent }

// PatchBases returns the archives that most of the machines have. In a tie, the later version wins. It leaves out the
// covered archives: the target, and the bases of existing patches.
func PatchBases(covered []string, machines []Holding) []string {
	counts := map[string]int{}
	latest := map[string]int64{}
	for _, m := range machines {
		if m.Files != "" && !slices.Contains(covered, m.Files) && !m.OldAgent {
			counts[m.Files]++
			latest[m.Files] = max(latest[m.Files], m.Number)
		}
	}
	bases := slices.SortedFunc(maps.Keys(counts), func(a, b string) int {
		return cmp.Or(cmp.Compare(counts[b], counts[a]), cmp.Compare(latest[b], latest[a]))
	})
	return bases[:min(len(bases), maxBases)]
}

// SortPatches begins with the patch for the first of the bases, because the agent of 4327fdef knows only one. The patch from
// nothing fits every machine, so it is the last choice.
func SortPatches(patches []*depot.KeptPatch, bases []string) {
	rank := func(p *depot.KeptPatch) int {
		switch {
		case p.Base == "":
			return 2
		case slices.Index(bases, p.Base) == 0:
			return 0
		}
		return 1
	}
	slices.SortStableFunc(patches, func(a, b *depot.KeptPatch) int { return cmp.Compare(rank(a), rank(b)) })
}

// WantsPatchFromNothing reports whether a second copy of the whole archive is worth its space. A patch uses Zstandard, which
// saves about a fifth of what the archive needs with DEFLATE.
func WantsPatchFromNothing(target *depot.KeptFiles, bases []string, machines []Holding) bool {
	const least = 1 << 20
	useful := append([]string{target.SHA256}, bases...)
	gains := func(m Holding) bool { return !m.OldAgent && m.whyWhole(useful) != "" }
	return target.StoredBytes >= least && target.StoredBytes < target.SizeBytes/2 && slices.ContainsFunc(machines, gains)
}

// whyWhole says why a machine downloads the whole archive, or returns "". "useful" has the target and the bases of its patches.
func (m Holding) whyWhole(useful []string) string {
	switch {
	case m.Number == 0:
		return "no earlier version is installed"
	case m.OldAgent:
		return "the agent is too old for patches"
	case m.IsUnreadable():
		return "this key cannot read the files of the installed version"
	case !slices.Contains(useful, m.Files):
		return "there is no patch from the installed version"
	}
	return ""
}

// WholeDownloadNotes has one line for each reason of whyWhole.
func WholeDownloadNotes(size int64, useful []string, machines []Holding) (notes []string) {
	if size < MinPatched {
		return nil
	}
	names := map[string][]string{}
	for _, m := range machines {
		if why := m.whyWhole(useful); why != "" {
			names[why] = append(names[why], m.Machine)
		}
	}
	for _, why := range slices.Sorted(maps.Keys(names)) {
		notes = append(notes, fmt.Sprintf("%s the whole version (%s before compression), because %s: %s",
			phrase.Count(len(names[why]), "machine downloads", "machines download"), phrase.DecimalSize(size), why, nameset.Text(names[why], 5)))
	}
	return notes
}
