package bolt

import (
	"encoding/binary"
	"sync"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
)

// machineKey is a machine ID without its prefix.
type machineKey [26]byte

func keyOf(id string) (k machineKey, ok bool) {
	if !wire.IsMachineID(id) {
		return k, false
	}
	copy(k[:], id[len(wire.MachineIDPrefix):])
	return k, true
}

func idOf(k machineKey) string { return wire.MachineIDPrefix + string(k[:]) }

// hotRow is the part of a machine's row that is cached in memory.
type hotRow struct {
	kvstore.Hot
	slot uint32 // the machine's slot in Store.checkInPages
}

const (
	numShards   = 64
	rowsPerSlab = 64
)

type shard struct {
	mu            sync.Mutex
	positionByKey map[machineKey]uint32 // each machine's position in "slabs"
	slabs         []*[rowsPerSlab]hotRow
	nextPosition  uint32
	freePositions []uint32
}

// find returns a row or nil. The caller must hold the lock while it uses the row.
func (sh *shard) find(k machineKey) *hotRow {
	n, ok := sh.positionByKey[k]
	if !ok {
		return nil
	}
	return &sh.slabs[n/rowsPerSlab][n%rowsPerSlab]
}

func (sh *shard) add(k machineKey) *hotRow {
	var n uint32
	if last := len(sh.freePositions) - 1; last >= 0 {
		n, sh.freePositions = sh.freePositions[last], sh.freePositions[:last]
	} else {
		n = sh.nextPosition
		sh.nextPosition++
		if n/rowsPerSlab == uint32(len(sh.slabs)) {
			sh.slabs = append(sh.slabs, new([rowsPerSlab]hotRow))
		}
	}

	sh.positionByKey[k] = n
	h := &sh.slabs[n/rowsPerSlab][n%rowsPerSlab]
	*h = hotRow{}
	return h
}

func (s *Store) shardFor(k machineKey) *shard {
	// The characters of an ID are random, so they can select the shard without a
	// hash.
	return &s.shards[(uint(k[0])*31+uint(k[1])*7+uint(k[2]))%numShards]
}

// lockHotRow returns a machine's shard and its in-memory row, which is nil for an unknown machine. The shard is
// returned locked, and the caller must unlock it.
func (s *Store) lockHotRow(id string) (*shard, *hotRow) {
	k, _ := keyOf(id) // an invalid ID yields the zero key, which matches no machine
	sh := s.shardFor(k)
	sh.mu.Lock()
	return sh, sh.find(k)
}

// cacheRow updates the in-memory copy of a machine's row after a commit.
func (s *Store) cacheRow(r *machine.Row, index uint32) {
	k, ok := keyOf(r.ID)
	if !ok || s.opts.SkipLoadingMachines {
		return
	}

	s.listIndex.Put(r, index)
	sh := s.shardFor(k)

	sh.mu.Lock()
	defer sh.mu.Unlock()

	h := sh.find(k)
	if h == nil {
		h = sh.add(k)
		h.slot = index
		h.CheckInSequence.ObserveLate(r.Reported.AgentInstance, r.Reported.CheckInSeq)
	}
	h.UpdateFromRow(r)
}

// CountPendingRotations counts the pending rotations. It locks one shard at a time, for
// microseconds.
func (s *Store) CountPendingRotations(p machine.Policy) (n store.RotationCounts) {
	for i := range s.shards {
		sh := &s.shards[i]
		sh.mu.Lock()
		for _, at := range sh.positionByKey {
			h := &sh.slabs[at/rowsPerSlab][at%rowsPerSlab]
			since := h.RotateRequestedAt
			if h.RotateRequestedAt != 0 {
				n.Requested++
			}

			if h.CredentialStagedAt != 0 {
				n.Staged++
				since = h.CredentialStagedAt
			}

			if since != 0 && p.IsRotationStuck(time.UnixMilli(since), s.lastCheckIn(h.slot)) {
				n.Stuck++
			}
		}
		sh.mu.Unlock()
	}

	return n
}

// CertificateLifetimes counts the machine certificates. It locks one shard at a time.
func (s *Store) CertificateLifetimes(now time.Time, bounds []time.Duration) (store.CertificateHistogram, error) {
	out := store.CertificateHistogram{CumulativeCounts: make([]uint64, len(bounds))}
	for i := range s.shards {
		sh := &s.shards[i]
		sh.mu.Lock()
		for _, at := range sh.positionByKey {
			h := &sh.slabs[at/rowsPerSlab][at%rowsPerSlab]
			if h.CertExpiresAt == 0 {
				continue
			}

			left := max(0, time.UnixMilli(h.CertExpiresAt).Sub(now))
			out.Machines++
			out.TotalSecondsLeft += left.Seconds()
			for j, bound := range bounds {
				if left <= bound {
					out.CumulativeCounts[j]++
				}
			}
		}
		sh.mu.Unlock()
	}

	return out, nil
}

// evictRow evicts a deleted machine from memory once its tombstone has been pruned.
func (s *Store) evictRow(id string) {
	k, ok := keyOf(id)
	if !ok {
		return
	}
	sh := s.shardFor(k)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if n, ok := sh.positionByKey[k]; ok {
		delete(sh.positionByKey, k)
		sh.freePositions = append(sh.freePositions, n)
	}
}

// timesPerPage is how many check-in times fit on one page of the file, leaving room for the headers.
const timesPerPage = 448

// checkInPage holds the times of last check-ins in microseconds since 1970; 0 means never.
type checkInPage struct {
	dirty atomic.Bool
	times [timesPerPage]atomic.Int64
}

func (p *checkInPage) set(slot uint16, t time.Time) {
	p.times[slot].Store(t.UnixMicro())
	// Set the flag only if it is clear. Writing it on every check-in would take the cache line away from the other
	// cores.
	if !p.dirty.Load() {
		p.dirty.Store(true)
	}
}

func (p *checkInPage) get(slot uint16) time.Time {
	v := p.times[slot].Load()
	if v == 0 {
		return time.Time{}
	}
	return time.UnixMicro(v).UTC()
}

func (p *checkInPage) encode() []byte {
	b := make([]byte, 8*timesPerPage)
	for i := range p.times {
		binary.BigEndian.PutUint64(b[8*i:], uint64(p.times[i].Load()))
	}
	return b
}

func (p *checkInPage) decode(b []byte) {
	for i := 0; i < timesPerPage && 8*i+8 <= len(b); i++ {
		p.times[i].Store(int64(binary.BigEndian.Uint64(b[8*i:])))
	}
}

// setLastCheckIn records the time of a check-in.
func (s *Store) setLastCheckIn(index uint32, t time.Time) {
	(*s.checkInPages.Load())[index/timesPerPage].set(uint16(index%timesPerPage), t)
}

// lastCheckIn is the time of the last check-in, zero if there was none.
func (s *Store) lastCheckIn(index uint32) time.Time {
	pages := *s.checkInPages.Load()
	if n := int(index / timesPerPage); n < len(pages) {
		return pages[n].get(uint16(index % timesPerPage))
	}
	return time.Time{} // the page does not exist yet, because the row is still being created
}

func pageKey(n int) []byte { return binary.BigEndian.AppendUint32(nil, uint32(n)) }

// slotSet is a set of positions in Store.checkInPages, with one bit for each.
type slotSet map[uint32]uint64

func (s slotSet) add(slot uint32)      { s[slot/64] |= 1 << (slot % 64) }
func (s slotSet) has(slot uint32) bool { return s[slot/64]&(1<<(slot%64)) != 0 }
