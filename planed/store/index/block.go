package index

import (
	"slices"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

// maxBlockEntries is the maximum number of entries in a block.
const maxBlockEntries = 128

// block holds consecutive entries. Their names and terms are packed into two shared slices, in entry order.
type block struct {
	entries     []machineEntry
	packedNames []byte
	packedTerms []termID
}

type machineEntry struct {
	machineSlot        uint32
	nameEnd, termsEnd  int32 // positions in block.packedNames and block.packedTerms
	traits             machine.Traits
	ownCheckInInterval machine.OwnInterval
	hasBlockers        bool
	machineID          [28]byte
}

// startOffsets returns where the name and the terms of entry i start.
func (b *block) startOffsets(i int) (name, terms int) {
	if i == 0 {
		return 0, 0
	}
	return int(b.entries[i-1].nameEnd), int(b.entries[i-1].termsEnd)
}

func (b *block) name(i int) []byte {
	start, _ := b.startOffsets(i)
	return b.packedNames[start:b.entries[i].nameEnd]
}

func (b *block) termsOf(i int) []termID {
	_, start := b.startOffsets(i)
	return b.packedTerms[start:b.entries[i].termsEnd]
}

func (b *block) sortKey(i int) wire.MachineSortKey {
	return wire.MachineSortKey{Name: string(b.name(i)), ID: string(b.entries[i].machineID[:])}
}

// sortsAfter reports whether entry i comes after p.
func (b *block) sortsAfter(i int, p wire.MachineSortKey) bool {
	if name := b.name(i); string(name) != p.Name {
		return string(name) > p.Name
	}
	return string(b.entries[i].machineID[:]) > p.ID
}

func (b *block) insert(i int, e machineEntry, name string, terms []termID) {
	nameAt, termsAt := b.startOffsets(i)
	e.nameEnd, e.termsEnd = int32(nameAt), int32(termsAt)
	b.entries = insertTight(b.entries, i, e)
	b.packedNames = insertTight(b.packedNames, nameAt, []byte(name)...)
	b.packedTerms = insertTight(b.packedTerms, termsAt, terms...)
	b.shiftOffsets(i, len(name), len(terms))
}

// insertTight is like slices.Insert, but a full slice grows by a quarter instead of doubling.
func insertTight[T any](s []T, i int, values ...T) []T {
	if n := len(s) + len(values); n > cap(s) {
		s = append(slices.Grow([]T(nil), n+n/4), s...)
	}
	return slices.Insert(s, i, values...)
}

func (b *block) remove(i int) {
	nameAt, termsAt := b.startOffsets(i)
	nameEnd, termsEnd := b.startOffsets(i + 1)
	b.entries = slices.Delete(b.entries, i, i+1)
	b.packedNames = slices.Delete(b.packedNames, nameAt, nameEnd)
	b.packedTerms = slices.Delete(b.packedTerms, termsAt, termsEnd)
	b.shiftOffsets(i, nameAt-nameEnd, termsAt-termsEnd)
}

// shiftOffsets adjusts the name and term offsets of entry i and all later entries.
func (b *block) shiftOffsets(i, names, terms int) {
	for ; i < len(b.entries); i++ {
		b.entries[i].nameEnd += int32(names)
		b.entries[i].termsEnd += int32(terms)
	}
}

// split moves the upper half of the entries to a new block.
func (b *block) split() *block {
	half := len(b.entries) / 2
	nameAt, termsAt := b.startOffsets(half)
	upper := &block{slices.Clone(b.entries[half:]), slices.Clone(b.packedNames[nameAt:]), slices.Clone(b.packedTerms[termsAt:])}
	upper.shiftOffsets(0, -nameAt, -termsAt)
	*b = block{slices.Clone(b.entries[:half]), slices.Clone(b.packedNames[:nameAt]), slices.Clone(b.packedTerms[:termsAt])}
	return upper
}
