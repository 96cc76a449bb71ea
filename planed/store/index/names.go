package index

import (
	"iter"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
)

// Named yields the machines that have this ASCII name, without regard to case. The loop's body runs with the lock held.
func (x *Index) Named(name string) iter.Seq[wire.MachineSortKey] {
	return func(yield func(wire.MachineSortKey) bool) {
		x.mu.RLock()
		defer x.mu.RUnlock()

		for _, spelling := range x.spellingsInUse(name) {
			for m := x.next(wire.MachineSortKey{Name: spelling}); m.ID != "" && m.Name == spelling; m = x.next(m) {
				if !yield(m) {
					return
				}
			}
		}
	}
}

// spellingsInUse returns the spellings of name with which any machine's name begins. It adds one character at a time and
// drops the prefixes that no name has, so it never tries all combinations.
func (x *Index) spellingsInUse(name string) []string {
	upper, lower := strings.ToUpper(name), strings.ToLower(name)
	prefixes := []string{""}
	for i := range len(name) {
		var longer []string
		for _, prefix := range prefixes {
			longer = append(longer, prefix+upper[i:i+1], prefix+lower[i:i+1])
		}
		prefixes = slices.DeleteFunc(slices.Compact(longer), func(prefix string) bool {
			return !strings.HasPrefix(x.next(wire.MachineSortKey{Name: prefix}).Name, prefix)
		})
	}
	return prefixes
}

// next returns the first entry after p, or the zero value.
func (x *Index) next(p wire.MachineSortKey) wire.MachineSortKey {
	for n, i := x.seekAfter(p); n < len(x.blocks); n, i = n+1, 0 {
		if b := x.blocks[n]; i < len(b.entries) {
			return b.sortKey(i)
		}
	}
	return wire.MachineSortKey{}
}
