package index

import (
	"bytes"
	"slices"
)

// Fill populates an empty index. The putAll function must call Put once per machine, and must not search. Fill
// sorts the entries afterwards, which is several times as fast as keeping them sorted.
func (x *Index) Fill(putAll func()) {
	x.filling = true
	putAll()
	x.filling = false
	type position struct {
		start [16]byte // the name's first bytes, which decide most comparisons without a cache miss
		n, i  int32
	}

	unsorted := x.blocks
	order := make([]position, 0, len(unsorted)*maxBlock)
	for n, b := range unsorted {
		for i := range b.entries {
			p := position{n: int32(n), i: int32(i)}
			copy(p.start[:], b.name(i))
			order = append(order, p)
		}
	}

	slices.SortFunc(order, func(p, q position) int {
		if c := bytes.Compare(p.start[:], q.start[:]); c != 0 {
			return c
		}
		a, b := unsorted[p.n], unsorted[q.n]
		if c := bytes.Compare(a.name(int(p.i)), b.name(int(q.i))); c != 0 {
			return c
		}
		return bytes.Compare(a.entries[p.i].id[:], b.entries[q.i].id[:])
	})

	x.blocks = nil
	for _, p := range order {
		b, i := unsorted[p.n], int(p.i)
		x.home[b.entries[i].slot] = x.append(b.entries[i], string(b.name(i)), b.termsOf(i))
	}
}

// append adds an entry after all others, and returns its block.
func (x *Index) append(e entry, name string, terms []term) *block {
	if len(x.blocks) == 0 {
		x.blocks = []*block{{}}
	}
	b := x.blocks[len(x.blocks)-1]
	if len(b.entries) == maxBlock { // the new block probably needs as much room as the previous one
		b = &block{make([]entry, 0, maxBlock), make([]byte, 0, len(b.names)), make([]term, 0, len(b.terms))}
		x.blocks = append(x.blocks, b)
	}
	b.insert(len(b.entries), e, name, terms)
	return b
}
