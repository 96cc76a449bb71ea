package bolt

import (
	"encoding/binary"
	"sync"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/ledger"
)

// key is a machine ID without its prefix.
type key [26]byte

func keyOf(id string) (k key, ok bool) {
	if !wire.IsMachineID(id) {
		return k, false
	}
	copy(k[:], id[len(wire.MachineIDPrefix):])
	return k, true
}

func idOf(k key) string { return wire.MachineIDPrefix + string(k[:]) }

// hot is the part of a machine's row that is cached in memory.
type hot struct {
	ledger.Hot
	index uint32 // the machine's slot in Store.pages
}

const (
	shards  = 64
	perSlab = 64
)

type shard struct {
	mu    sync.Mutex
	at    map[key]uint32 // each machine's position in "slabs"
	slabs []*[perSlab]hot
	used  uint32
	free  []uint32
}

// find returns a row or nil. The caller must hold the lock while it uses the row.
func (sh *shard) find(k key) *hot {
	n, ok := sh.at[k]
	if !ok {
		return nil
	}
	return &sh.slabs[n/perSlab][n%perSlab]
}

func (sh *shard) add(k key) *hot {
	var n uint32
	if last := len(sh.free) - 1; last >= 0 {
		n, sh.free = sh.free[last], sh.free[:last]
	} else {
		n = sh.used
		sh.used++
		if n/perSlab == uint32(len(sh.slabs)) {
			sh.slabs = append(sh.slabs, new([perSlab]hot))
		}
	}

	sh.at[k] = n
	h := &sh.slabs[n/perSlab][n%perSlab]
	*h = hot{}
	return h
}

func (s *Store) shard(k key) *shard {
	// The characters of an ID are random, so they can select the shard without a
	// hash.
	return &s.shards[(uint(k[0])*31+uint(k[1])*7+uint(k[2]))%shards]
}

// hot returns a machine's shard and its in-memory row, which is nil for an unknown machine. The shard is
// returned locked, and the caller must unlock it.
func (s *Store) hot(id string) (*shard, *hot) {
	k, _ := keyOf(id) // an invalid ID yields the zero key, which matches no machine
	sh := s.shard(k)
	sh.mu.Lock()
	return sh, sh.find(k)
}

// warm updates the in-memory copy of a machine's row after a commit.
func (s *Store) warm(r *machine.Row, index uint32) {
	k, ok := keyOf(r.ID)
	if !ok || s.opts.Unloaded {
		return
	}

	s.listed.Put(r, index)
	sh := s.shard(k)

	sh.mu.Lock()
	defer sh.mu.Unlock()

	h := sh.find(k)
	if h == nil {
		h = sh.add(k)
		h.index = index
		h.Sequence.Late(r.Reported.Instance, r.Reported.Seq)
	}
	h.Warm(r)
}

// Rotations counts the pending rotations. It locks one shard at a time, for
// microseconds.
func (s *Store) Rotations(p machine.Policy) (n store.Rotations) {
	for i := range s.shards {
		sh := &s.shards[i]
		sh.mu.Lock()
		for _, at := range sh.at {
			h := &sh.slabs[at/perSlab][at%perSlab]
			since := h.Rotate
			if h.Rotate != 0 {
				n.Requested++
			}

			if h.Staged != 0 {
				n.Staged++
				since = h.Staged
			}

			if since != 0 && p.Stuck(time.UnixMilli(since), s.lastCheckIn(h.index)) {
				n.Stuck++
			}
		}
		sh.mu.Unlock()
	}

	return n
}

// Certificates counts the machine certificates. It locks one shard at a time.
func (s *Store) Certificates(now time.Time, bounds []time.Duration) (store.Certificates, error) {
	out := store.Certificates{CountByBound: make([]uint64, len(bounds))}
	for i := range s.shards {
		sh := &s.shards[i]
		sh.mu.Lock()
		for _, at := range sh.at {
			h := &sh.slabs[at/perSlab][at%perSlab]
			if h.Until == 0 {
				continue
			}

			left := max(0, time.UnixMilli(h.Until).Sub(now))
			out.Machines++
			out.LeftS += left.Seconds()
			for j, bound := range bounds {
				if left <= bound {
					out.CountByBound[j]++
				}
			}
		}
		sh.mu.Unlock()
	}

	return out, nil
}

// cool evicts a deleted machine from memory once its tombstone has been pruned.
func (s *Store) cool(id string) {
	k, ok := keyOf(id)
	if !ok {
		return
	}
	sh := s.shard(k)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if n, ok := sh.at[k]; ok {
		delete(sh.at, k)
		sh.free = append(sh.free, n)
	}
}

// perPage is how many check-in times fit on one page of the file, leaving room for the headers.
const perPage = 448

// page holds the times of last check-ins in microseconds since 1970; 0 means never.
type page struct {
	dirty atomic.Bool
	at    [perPage]atomic.Int64
}

func (p *page) set(slot uint16, t time.Time) {
	p.at[slot].Store(t.UnixMicro())
	// Set the flag only if it is clear. Writing it on every check-in would take the cache line away from the other
	// cores.
	if !p.dirty.Load() {
		p.dirty.Store(true)
	}
}

func (p *page) get(slot uint16) time.Time {
	v := p.at[slot].Load()
	if v == 0 {
		return time.Time{}
	}
	return time.UnixMicro(v).UTC()
}

func (p *page) encode() []byte {
	b := make([]byte, 8*perPage)
	for i := range p.at {
		binary.BigEndian.PutUint64(b[8*i:], uint64(p.at[i].Load()))
	}
	return b
}

func (p *page) decode(b []byte) {
	for i := 0; i < perPage && 8*i+8 <= len(b); i++ {
		p.at[i].Store(int64(binary.BigEndian.Uint64(b[8*i:])))
	}
}

// setLastCheckIn records the time of a check-in.
func (s *Store) setLastCheckIn(index uint32, t time.Time) {
	(*s.pages.Load())[index/perPage].set(uint16(index%perPage), t)
}

// lastCheckIn is the time of the last check-in, zero if there was none.
func (s *Store) lastCheckIn(index uint32) time.Time {
	pages := *s.pages.Load()
	if n := int(index / perPage); n < len(pages) {
		return pages[n].get(uint16(index % perPage))
	}
	return time.Time{} // the page does not exist yet, because the row is still being created
}

func pageKey(n int) []byte { return binary.BigEndian.AppendUint32(nil, uint32(n)) }

// slotSet is a set of positions in Store.pages, with one bit for each.
type slotSet map[uint32]uint64

func (s slotSet) add(slot uint32)      { s[slot/64] |= 1 << (slot % 64) }
func (s slotSet) has(slot uint32) bool { return s[slot/64]&(1<<(slot%64)) != 0 }
