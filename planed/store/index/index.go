// Package index finds machines by name, owner, label and state without reading their rows. It is
// for a store that runs in one process.
//
// The index is only in memory. A store builds it from the rows at each start, and calls Put after each commit,
// before it answers the request. So a crash, a restore or an older planed cannot leave an index that disagrees
// with the rows.
//
// Each machine that is not deleted has exactly one entry. The entries are sorted by name and ID, in blocks that
// are never empty. A binary search finds a name. Each distinct label, owner, version and blocker gets a number,
// called a term, and each entry lists its terms. A search for a term skips the blocks that lack it. Entries
// contain no pointers, so the garbage collector skips them.
//
// A search holds the lock for only a few blocks at a time, so it does not delay the writer. Blocks and terms
// can change while the lock is released, so a search remembers only the last name and ID that it reached.
//
// The package must not know about files or transactions.
package index

import (
	"slices"
	"sort"
	"sync"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

// Index is safe for concurrent use. The zero value is empty.
type Index struct {
	mu          sync.RWMutex
	blocks      []*block
	blockBySlot []*block // the block that holds each machine's entry, or nil; indexed by slot
	terms       termDictionary
	bulkLoading bool // BulkLoad is running, so the entries are not sorted yet
}

// Put adds, updates or removes the index entry for r. slot is a small number that is unique to the machine.
func (x *Index) Put(r *machine.Row, slot uint32) {
	x.mu.Lock()
	defer x.mu.Unlock()

	if missing := int(slot) + 1 - len(x.blockBySlot); missing > 0 {
		x.blockBySlot = append(x.blockBySlot, make([]*block, missing)...)
	}

	terms := make([]termID, 0, 16)
	if r.Deleted == nil {
		terms = x.terms.acquireRowTerms(terms, r)
	}

	if b := x.blockBySlot[slot]; b != nil {
		i := slices.IndexFunc(b.entries, func(e machineEntry) bool { return e.machineSlot == slot })
		x.terms.release(b.termsOf(i))
		if r.Deleted == nil && string(b.name(i)) == r.Name && slices.Equal(b.termsOf(i), terms) {
			b.entries[i].traits, b.entries[i].ownCheckInInterval = r.Traits(), r.Reported.OwnInterval
			return
		}
		x.blockBySlot[slot] = nil
		b.remove(i)
		if len(b.entries) == 0 {
			x.blocks = slices.DeleteFunc(x.blocks, func(other *block) bool { return other == b })
		}
	}

	if r.Deleted == nil {
		x.insert(r, slot, terms)
	}
}

func (x *Index) insert(r *machine.Row, slot uint32, terms []termID) {
	e := machineEntry{machineSlot: slot, traits: r.Traits(), ownCheckInInterval: r.Reported.OwnInterval, hasBlockers: len(r.IndexedBlockerCodes()) > 0}
	copy(e.machineID[:], r.ID)
	if x.bulkLoading {
		x.append(e, r.Name, terms)
		return
	}

	n, i := x.seekAfter(wire.MachineSortKey{Name: r.Name, ID: r.ID})
	if len(x.blocks) == 0 {
		x.blocks = []*block{{}}
	}

	b := x.blocks[n]
	b.insert(i, e, r.Name, terms)
	x.blockBySlot[slot] = b
	if len(b.entries) > maxBlockEntries {
		upper := b.split()
		x.blocks = slices.Insert(x.blocks, n+1, upper)
		for _, e := range upper.entries {
			x.blockBySlot[e.machineSlot] = upper
		}
	}
}

// seekAfter returns the block number and position at which the entries after p begin. The position can be the end of
// the block.
func (x *Index) seekAfter(p wire.MachineSortKey) (n, i int) {
	if len(x.blocks) == 0 {
		return 0, 0
	}
	n = sort.Search(len(x.blocks)-1, func(n int) bool { return x.blocks[n+1].sortsAfter(0, p) })
	b := x.blocks[n]
	return n, sort.Search(len(b.entries), func(i int) bool { return b.sortsAfter(i, p) })
}
