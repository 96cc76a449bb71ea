package index

import (
	"bytes"
	"slices"
)

// BulkLoad populates an empty index. The putAll function must call Put once per machine, and must not search. BulkLoad
// sorts the entries afterwards, which is several times as fast as keeping them sorted.
func (x *Index) BulkLoad(putAll func()) {
	x.bulkLoading = true
	putAll()
	x.bulkLoading = false
	type entrySortRef struct {
		namePrefix             [16]byte // the name's first bytes, which decide most comparisons without a cache miss
		blockIndex, entryIndex int32
	}

	unsorted := x.blocks
	order := make([]entrySortRef, 0, len(unsorted)*maxBlockEntries)
	for n, b := range unsorted {
		for i := range b.entries {
			p := entrySortRef{blockIndex: int32(n), entryIndex: int32(i)}
			copy(p.namePrefix[:], b.name(i))
			order = append(order, p)
		}
	}

	slices.SortFunc(order, func(p, q entrySortRef) int {
		if c := bytes.Compare(p.namePrefix[:], q.namePrefix[:]); c != 0 {
			return c
		}
		a, b := unsorted[p.blockIndex], unsorted[q.blockIndex]
		if c := bytes.Compare(a.name(int(p.entryIndex)), b.name(int(q.entryIndex))); c != 0 {
			return c
		}
		return bytes.Compare(a.entries[p.entryIndex].machineID[:], b.entries[q.entryIndex].machineID[:])
	})

	x.blocks = nil
	for _, p := range order {
		b, i := unsorted[p.blockIndex], int(p.entryIndex)
		x.blockBySlot[b.entries[i].machineSlot] = x.append(b.entries[i], string(b.name(i)), b.termsOf(i))
	}
}

// append adds an entry after all others, and returns its block.
func (x *Index) append(e machineEntry, name string, terms []termID) *block {
	if len(x.blocks) == 0 {
		x.blocks = []*block{{}}
	}
	b := x.blocks[len(x.blocks)-1]
	if len(b.entries) == maxBlockEntries { // the new block probably needs as much room as the previous one
		b = &block{make([]machineEntry, 0, maxBlockEntries), make([]byte, 0, len(b.packedNames)), make([]termID, 0, len(b.packedTerms))}
		x.blocks = append(x.blocks, b)
	}
	b.insert(len(b.entries), e, name, terms)
	return b
}
