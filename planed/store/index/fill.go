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
		namePrefix             [16]byte // the name's first bytes, which decide most comparisons without a cache miss
		blockIndex, entryIndex int32
	}

	unsorted := x.blocks
	order := make([]position, 0, len(unsorted)*maxBlock)
	for n, b := range unsorted {
		for i := range b.entries {
			p := position{blockIndex: int32(n), entryIndex: int32(i)}
			copy(p.namePrefix[:], b.name(i))
			order = append(order, p)
		}
	}

	slices.SortFunc(order, func(p, q position) int {
		if c := bytes.Compare(p.namePrefix[:], q.namePrefix[:]); c != 0 {
			return c
		}
		a, b := unsorted[p.blockIndex], unsorted[q.blockIndex]
		if c := bytes.Compare(a.name(int(p.entryIndex)), b.name(int(q.entryIndex))); c != 0 {
			return c
		}
		return bytes.Compare(a.entries[p.entryIndex].id[:], b.entries[q.entryIndex].id[:])
	})

	x.blocks = nil
	for _, p := range order {
		b, i := unsorted[p.blockIndex], int(p.entryIndex)
		x.blockBySlot[b.entries[i].slot] = x.append(b.entries[i], string(b.name(i)), b.termsOf(i))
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
