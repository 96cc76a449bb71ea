package bolt

import (
	"context"
	"encoding/binary"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/store/kvstore"
)

// useTracker tracks which clients still present the retiring version of one kind of material. Counting only
// updates a page in memory. The pages are created on demand and flushed every few seconds.
type useTracker struct {
	// prefix distinguishes this material's keys in the "uses" bucket. It is empty for the gate token, for
	// compatibility with older files.
	prefix string
	mu     sync.Mutex // guards page creation and the fields "callers" and "dirty"
	pages  atomic.Pointer[[]*usePage]
	// callers holds the uses by unidentified callers, keyed by API path.
	callers map[string]rotation.PathUsage
	dirty   bool // the callers map has unflushed changes
}

// usePage records, for a range of machines, how often each one used the retiring version and when it last did
// (in Unix microseconds).
type usePage struct {
	dirty      atomic.Bool
	count      [timesPerPage]atomic.Int64
	lastUsedAt [timesPerPage]atomic.Int64
}

// callerKey distinguishes the two kinds of keys in the "uses" bucket. Counts for unidentified callers are
// stored under prefix + callerKey + API path. Counts for machines are stored under prefix + 4-byte page number.
const callerKey = "path:"

func (s *Store) usesOf(kind string) *useTracker {
	return &s.uses[max(0, slices.Index(kvstore.MaterialKinds, kind))]
}

func (s *Store) initUses() {
	for i := range s.uses {
		if i > 0 {
			s.uses[i].prefix = kvstore.MaterialKinds[i] + ":"
		}
	}
}

// trimPrefix removes the prefix from a key. ok is false if the key belongs to another
// kind of material.
func (u *useTracker) trimPrefix(key []byte) (rest string, ok bool) {
	if u.prefix == "" {
		return string(key), len(key) == 4 || strings.HasPrefix(string(key), callerKey)
	}
	return strings.CutPrefix(string(key), u.prefix)
}

func (u *usePage) encode() []byte {
	b := make([]byte, 0, 16*timesPerPage)
	for i := range u.count {
		b = binary.BigEndian.AppendUint64(b, uint64(u.count[i].Load()))
		b = binary.BigEndian.AppendUint64(b, uint64(u.lastUsedAt[i].Load()))
	}
	return b
}

func (u *usePage) decode(b []byte) {
	for i := 0; i < timesPerPage && 16*i+16 <= len(b); i++ {
		u.count[i].Store(int64(binary.BigEndian.Uint64(b[16*i:])))
		u.lastUsedAt[i].Store(int64(binary.BigEndian.Uint64(b[16*i+8:])))
	}
}

func (u *useTracker) loadPages() []*usePage {
	if p := u.pages.Load(); p != nil {
		return *p
	}
	return nil
}

// pageFor returns the usePage for the machine with the given row index, creating the page if necessary.
func (u *useTracker) pageFor(index uint32) *usePage {
	n := int(index / timesPerPage)
	if all := u.loadPages(); n < len(all) && all[n] != nil {
		return all[n]
	}

	u.mu.Lock()
	defer u.mu.Unlock()

	all := slices.Clone(u.loadPages())
	for len(all) <= n {
		all = append(all, nil)
	}

	if all[n] == nil {
		all[n] = &usePage{}
		u.pages.Store(&all)
	}

	return all[n]
}

func (u *useTracker) forSlot(index uint32) (g machine.RetiringUses) {
	all := u.loadPages()
	n := int(index / timesPerPage)
	if n >= len(all) || all[n] == nil {
		return g
	}
	g.Count = all[n].count[index%timesPerPage].Load()
	if v := all[n].lastUsedAt[index%timesPerPage].Load(); v != 0 {
		g.LastAt = time.UnixMicro(v).UTC()
	}
	return g
}

// clearSlot clears the usage counts for a row index, so that a new machine can reuse the index.
func (u *useTracker) clearSlot(index uint32) {
	all := u.loadPages()
	if n := int(index / timesPerPage); n < len(all) && all[n] != nil {
		all[n].count[index%timesPerPage].Store(0)
		all[n].lastUsedAt[index%timesPerPage].Store(0)
		all[n].dirty.Store(true)
	}
}

// recordUse records that the machine with the given row index presented the retiring version.
func (u *useTracker) recordUse(index uint32, now time.Time) {
	p := u.pageFor(index)
	p.count[index%timesPerPage].Add(1)
	p.lastUsedAt[index%timesPerPage].Store(now.UnixMicro())
	p.dirty.Store(true)
}

// RecordMachineUse records that an authenticated machine presented the retiring version of a material.
func (s *Store) RecordMachineUse(kind, id string, now time.Time) {
	sh, h := s.lockHotRow(id)
	defer sh.mu.Unlock()
	if h != nil {
		s.usesOf(kind).recordUse(h.index, now)
	}
}

// RecordCallerUse counts one use of the retiring version of a material by a caller that is not a known
// machine. path is the API path of the request.
func (s *Store) RecordCallerUse(kind, path string, now time.Time) {
	u := s.usesOf(kind)
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.callers == nil {
		u.callers = map[string]rotation.PathUsage{}
	}
	c := u.callers[path]
	c.Path, c.Uses, c.LastUseAt = path, c.Uses+1, now.UTC()
	u.callers[path], u.dirty = c, true
}

// UsageByPath returns how often unidentified callers presented the retiring version, sorted by API path.
func (s *Store) UsageByPath(_ context.Context, kind string) ([]rotation.PathUsage, error) {
	u := s.usesOf(kind)
	u.mu.Lock()
	defer u.mu.Unlock()
	out := make([]rotation.PathUsage, 0, len(u.callers))
	for _, c := range u.callers {
		out = append(out, c)
	}
	slices.SortFunc(out, func(a, b rotation.PathUsage) int { return strings.Compare(a.Path, b.Path) })
	return out, nil
}

func (u *useTracker) load(t *bbolt.Tx) error {
	return t.Bucket(bucketUses).ForEach(func(k, v []byte) error {
		key, ok := u.trimPrefix(k)
		if !ok {
			return nil
		}

		if path, ok := strings.CutPrefix(key, callerKey); ok {
			if len(v) == 16 {
				if u.callers == nil {
					u.callers = map[string]rotation.PathUsage{}
				}
				u.callers[path] = rotation.PathUsage{Path: path, Uses: int64(binary.BigEndian.Uint64(v)),
					LastUseAt: time.UnixMicro(int64(binary.BigEndian.Uint64(v[8:]))).UTC()}
			}
			return nil
		}

		if len(key) == 4 {
			if n := binary.BigEndian.Uint32([]byte(key)); n < 1<<22 {
				u.pageFor(n * timesPerPage).decode(v)
			}
		}

		return nil
	})
}

// flush saves the changed usage counts. It runs inside Store.Flush's transaction.
func (u *useTracker) flush(t *tx) (some bool, err error) {
	for n, p := range u.loadPages() {
		// Clear the dirty flag before reading the page, so that a concurrent update marks the page dirty again.
		if p == nil || !p.dirty.Swap(false) {
			continue
		}
		some = true
		t.onRollback = append(t.onRollback, func() { p.dirty.Store(true) })
		t.put(bucketUses, append([]byte(u.prefix), pageKey(n)...), p.encode())
	}

	u.mu.Lock()
	defer u.mu.Unlock()

	if !u.dirty {
		return some, nil
	}

	u.dirty = false
	t.onRollback = append(t.onRollback, func() {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.dirty = true
	})

	for path, c := range u.callers {
		v := binary.BigEndian.AppendUint64(nil, uint64(c.Uses))
		v = binary.BigEndian.AppendUint64(v, uint64(c.LastUseAt.UnixMicro()))
		t.put(bucketUses, []byte(u.prefix+callerKey+path), v)
	}

	return true, nil
}

// reset clears all usage counts when a different version starts to retire. It can also drop a use that is
// recorded just after the commit. That is harmless: either the use was of the previous version, or the
// machine's next check-in records it again.
func (u *useTracker) reset(t *tx) error {
	var keys [][]byte
	err := t.Bucket(bucketUses).ForEach(func(k, _ []byte) error {
		if _, ok := u.trimPrefix(k); ok {
			keys = append(keys, slices.Clone(k))
		}
		return nil
	})
	if err != nil {
		return err
	}

	for _, k := range keys {
		t.del(bucketUses, k)
	}

	t.afterCommit = append(t.afterCommit, func() {
		for _, p := range u.loadPages() {
			if p == nil {
				continue
			}
			for i := range p.count {
				p.count[i].Store(0)
				p.lastUsedAt[i].Store(0)
			}
		}

		u.mu.Lock()
		defer u.mu.Unlock()
		u.callers, u.dirty = nil, false
	})

	return nil
}
