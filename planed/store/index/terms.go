package index

import (
	"slices"
	"strings"

	"fleet.example/fleet/planed/machine"
)

// termID is a number that stands for a key-value pair. The value 0 is never assigned.
type termID uint32

// Keys of the terms that are not labels. They cannot collide with label keys, which never start with "@".
const (
	reservedPrefix = "@"
	keyOwner       = reservedPrefix + "owner"
	keyVersion     = reservedPrefix + "version"
	keyBlocker     = reservedPrefix + "blocker"
)

// termDictionary holds the terms that are in use. It drops unused terms, because a machine can report a new version
// or blocker with every check-in.
type termDictionary struct {
	termByPair map[string]map[string]termID // by key and value
	pairByTerm []termPair                   // by term
	freeTerms  []termID
}

type termPair struct {
	key, value string
	refCount   int
}

// acquireRowTerms appends the terms of a row in ascending order, and increments their reference counts.
func (d *termDictionary) acquireRowTerms(terms []termID, r *machine.Row) []termID {
	terms = append(terms, d.intern(keyOwner, r.Owner), d.intern(keyVersion, r.Reported.Version))
	for key, value := range r.Labels {
		terms = append(terms, d.intern(key, value))
	}

	for _, code := range r.IndexedBlockerCodes() {
		terms = append(terms, d.intern(keyBlocker, code))
	}

	slices.Sort(terms)
	terms = slices.Compact(terms) // two blockers can have the same code
	for _, t := range terms {
		d.pairByTerm[t].refCount++
	}

	return terms
}

// intern returns the term for a key-value pair, assigning a new one if necessary.
func (d *termDictionary) intern(key, value string) termID {
	if t := d.termByPair[key][value]; t != 0 {
		return t
	}
	if d.termByPair == nil {
		d.termByPair, d.pairByTerm = map[string]map[string]termID{}, make([]termPair, 1)
	}

	key, value = strings.Clone(key), strings.Clone(value) // a substring would keep its whole record in memory
	t := termID(len(d.pairByTerm))
	if last := len(d.freeTerms) - 1; last >= 0 {
		t, d.freeTerms = d.freeTerms[last], d.freeTerms[:last]
	} else {
		d.pairByTerm = append(d.pairByTerm, termPair{})
	}

	if d.termByPair[key] == nil {
		d.termByPair[key] = map[string]termID{}
	}

	d.termByPair[key][value], d.pairByTerm[t] = t, termPair{key: key, value: value}
	return t
}

func (d *termDictionary) release(terms []termID) {
	for _, t := range terms {
		m := &d.pairByTerm[t]
		if m.refCount--; m.refCount > 0 {
			continue
		}
		delete(d.termByPair[m.key], m.value)
		if len(d.termByPair[m.key]) == 0 {
			delete(d.termByPair, m.key)
		}
		*m, d.freeTerms = termPair{}, append(d.freeTerms, t)
	}
}

// CompleteLabels implements store.Lists.CompleteLabels.
func (x *Index) CompleteLabels(prefix string, limit int) []string {
	x.mu.RLock()
	defer x.mu.RUnlock()
	key, start, hasValue := strings.Cut(prefix, "=")
	if !hasValue || strings.HasPrefix(key, reservedPrefix) {
		return smallestKeysWithPrefix(x.terms.termByPair, key, limit)
	}
	words := smallestKeysWithPrefix(x.terms.termByPair[key], start, limit)
	for i := range words {
		words[i] = key + "=" + words[i]
	}
	return words
}

// smallestKeysWithPrefix returns, in sorted order, the first keys of m that start with prefix. It skips reserved keys.
func smallestKeysWithPrefix[V any](m map[string]V, prefix string, limit int) (keys []string) {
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
