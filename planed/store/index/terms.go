package index

import (
	"slices"
	"strings"

	"fleet.example/fleet/planed/machine"
)

// term is a number that stands for a key-value pair. The value 0 is never assigned.
type term uint32

// Keys of the terms that are not labels. They cannot collide with label keys, which never start with "@".
const (
	reservedPrefix = "@"
	keyOwner       = reservedPrefix + "owner"
	keyVersion     = reservedPrefix + "version"
	keyBlocker     = reservedPrefix + "blocker"
)

// dictionary holds the terms that are in use. It drops unused terms, because a machine can report a new version
// or blocker with every check-in.
type dictionary struct {
	termByPair map[string]map[string]term // by key and value
	pairs      []termPair                 // by term
	free       []term
}

type termPair struct {
	key, value string
	refCount   int
}

// acquireAll appends the terms of a row in ascending order, and increments their reference counts.
func (d *dictionary) acquireAll(terms []term, r *machine.Row) []term {
	terms = append(terms, d.intern(keyOwner, r.Owner), d.intern(keyVersion, r.Reported.Version))
	for key, value := range r.Labels {
		terms = append(terms, d.intern(key, value))
	}

	for _, code := range r.BlockerCodes() {
		terms = append(terms, d.intern(keyBlocker, code))
	}

	slices.Sort(terms)
	terms = slices.Compact(terms) // two blockers can have the same code
	for _, t := range terms {
		d.pairs[t].refCount++
	}

	return terms
}

// intern returns the term for a key-value pair, assigning a new one if necessary.
func (d *dictionary) intern(key, value string) term {
	if t := d.termByPair[key][value]; t != 0 {
		return t
	}
	if d.termByPair == nil {
		d.termByPair, d.pairs = map[string]map[string]term{}, make([]termPair, 1)
	}

	key, value = strings.Clone(key), strings.Clone(value) // a substring would keep its whole record in memory
	t := term(len(d.pairs))
	if last := len(d.free) - 1; last >= 0 {
		t, d.free = d.free[last], d.free[:last]
	} else {
		d.pairs = append(d.pairs, termPair{})
	}

	if d.termByPair[key] == nil {
		d.termByPair[key] = map[string]term{}
	}

	d.termByPair[key][value], d.pairs[t] = t, termPair{key: key, value: value}
	return t
}

func (d *dictionary) release(terms []term) {
	for _, t := range terms {
		m := &d.pairs[t]
		if m.refCount--; m.refCount > 0 {
			continue
		}
		if delete(d.termByPair[m.key], m.value); len(d.termByPair[m.key]) == 0 {
			delete(d.termByPair, m.key)
		}
		*m, d.free = termPair{}, append(d.free, t)
	}
}

// Labels implements store.Lists.Labels.
func (x *Index) Labels(prefix string, limit int) []string {
	x.mu.RLock()
	defer x.mu.RUnlock()
	key, start, hasValue := strings.Cut(prefix, "=")
	if !hasValue || strings.HasPrefix(key, reservedPrefix) {
		return firstKeys(x.terms.termByPair, key, limit)
	}
	words := firstKeys(x.terms.termByPair[key], start, limit)
	for i := range words {
		words[i] = key + "=" + words[i]
	}
	return words
}

// firstKeys returns, in sorted order, the first keys of m that start with prefix. It skips reserved keys.
func firstKeys[V any](m map[string]V, prefix string, limit int) (keys []string) {
	for k := range m {
		pastLimit := len(keys) == limit && (limit == 0 || k > keys[limit-1])
		if !strings.HasPrefix(k, prefix) || strings.HasPrefix(k, reservedPrefix) || pastLimit {
			continue
		}
		i, _ := slices.BinarySearch(keys, k)
		keys = slices.Insert(keys, i, k)[:min(len(keys)+1, limit)]
	}
	return keys
}
