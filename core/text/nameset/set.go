package nameset

import "slices"

// Set holds exact names, IDs, and patterns for names.
type Set struct {
	exact    map[string]bool
	patterns []string
}

// NewSet returns the set of the results of Expand.
func NewSet(words []string) Set {
	s := Set{exact: map[string]bool{}}
	for _, word := range words {
		if HasWildcard(word) {
			s.patterns = append(s.patterns, word)
		} else {
			s.exact[word] = true
		}
	}
	return s
}

// Has reports whether a machine is in the set.
func (s Set) Has(name, id string) bool {
	return s.exact[name] || s.exact[id] || slices.ContainsFunc(s.patterns, func(p string) bool { return Match(p, name) })
}
