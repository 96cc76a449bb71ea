package patch

import (
	"cmp"
	"path"
	"slices"
	"strings"
)

// similarityKeys returns what a path can share with its former name, with the best evidence first. Bundlers put a hash into a
// file's name, and people put a version into a directory's name.
func similarityKeys(name string) []string {
	dir, file := path.Split(name)
	_, belowTop, _ := strings.Cut(name, "/")
	stem := file[:strings.IndexAny(file+".", "-._")]
	return []string{"below " + belowTop, "stem " + dir + stem + path.Ext(file), "file " + file, "type " + dir + path.Ext(file)}
}

// matchBaseEntries returns the part of the base with which to compare each path of the target. A wrong guess only makes the
// patch larger.
func matchBaseEntries(base, target []tarEntry) map[string]span {
	stays := map[string]bool{}
	for _, e := range target {
		stays[e.path] = true
	}

	byPath := map[string]span{}
	removed := map[string][]span{} // by similarity key, with the shortest first
	for _, e := range slices.SortedStableFunc(slices.Values(base), func(a, b tarEntry) int { return cmp.Compare(a.Length, b.Length) }) {
		if stays[e.path] {
			byPath[e.path] = e.span
			continue
		}
		for _, likeness := range similarityKeys(e.path) {
			removed[likeness] = append(removed[likeness], e.span)
		}
	}

	for _, e := range target {
		for _, likeness := range similarityKeys(e.path) {
			if _, found := byPath[e.path]; !found && len(removed[likeness]) > 0 {
				byPath[e.path] = closestByLength(removed[likeness], e.Length)
			}
		}
	}

	return byPath
}

// closestByLength returns the span with the most similar length.
func closestByLength(sorted []span, length int64) span {
	i, _ := slices.BinarySearchFunc(sorted, length, func(s span, length int64) int { return cmp.Compare(s.Length, length) })
	shorter := sorted[max(i-1, 0)]
	longer := sorted[min(i, len(sorted)-1)]
	if length-shorter.Length < longer.Length-length {
		return shorter
	}
	return longer
}
