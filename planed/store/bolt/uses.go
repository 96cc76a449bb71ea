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

// retiringUseTracker tracks which clients still present the retiring version of one kind of material. Counting only
// updates a page in memory. The pages are created on demand and flushed every few seconds.
type retiringUseTracker struct {
	// keyPrefix distinguishes this material's keys in the "uses" bucket. It is empty for the gate token, for
	// compatibility with older files.
	keyPrefix string
	mu        sync.Mutex // guards page creation and the fields usesByPath and pathsDirty
	pages     atomic.Pointer[[]*retiringUsePage]
	// usesByPath holds the uses by unidentified callers, keyed by API path.
	usesByPath map[string]rotation.RetiringPathUsage
	pathsDirty bool // usesByPath has unflushed changes
}

// retiringUsePage records, for a range of machines, how often each one used the retiring version and when it last did
// (in Unix microseconds).
type retiringUsePage struct {
	dirty      atomic.Bool
	count      [timesPerPage]atomic.Int64
	lastUsedAt [timesPerPage]atomic.Int64
}

// callerKey distinguishes the two kinds of keys in the "uses" bucket. Counts for unidentified callers are
// stored under prefix + callerKey + API path. Counts for machines are stored under prefix + 4-byte page number.
const callerKey = "path:"

func (s *Store) useTrackerFor(kind string) *retiringUseTracker {
	return &s.retiringUses[max(0, slices.Index(kvstore.MaterialKinds, kind))]
}

func (s *Store) initUseKeyPrefixes() {
	for i := range s.retiringUses {
		if i > 0 {
			s.retiringUses[i].keyPrefix = kvstore.MaterialKinds[i] + ":"
		}
	}
}

// trimPrefix removes the prefix from a key. ok is false if the key belongs to another
// kind of material.
func (u *retiringUseTracker) trimPrefix(key []byte) (rest string, ok bool) {
	if u.keyPrefix == "" {
		return string(key), len(key) == 4 || strings.HasPrefix(string(key), callerKey)
	}
	return strings.CutPrefix(string(key), u.keyPrefix)
}

func (u *retiringUsePage) encode() []byte {
	b := make([]byte, 0, 16*timesPerPage)
	for i := range u.count {
		b = binary.BigEndian.AppendUint64(b, uint64(u.count[i].Load()))
		b = binary.BigEndian.AppendUint64(b, uint64(u.lastUsedAt[i].Load()))
	}
	return b
}

func (u *retiringUsePage) decode(b []byte) {
	for i := 0; i < timesPerPage && 16*i+16 <= len(b); i++ {
		u.count[i].Store(int64(binary.BigEndian.Uint64(b[16*i:])))
		u.lastUsedAt[i].Store(int64(binary.BigEndian.Uint64(b[16*i+8:])))
	}
}

func (u *retiringUseTracker) currentPages() []*retiringUsePage {
	if p := u.pages.Load(); p != nil {
		return *p
	}
	return nil
}

// pageFor returns the retiringUsePage for the machine with the given row index, creating the page if necessary.
func (u *retiringUseTracker) pageFor(index uint32) *retiringUsePage {
	n := int(index / timesPerPage)
	if all := u.currentPages(); n < len(all) && all[n] != nil {
		return all[n]
	}

	u.mu.Lock()
	defer u.mu.Unlock()

	all := slices.Clone(u.currentPages())
	for len(all) <= n {
		all = append(all, nil)
	}

	if all[n] == nil {
		all[n] = &retiringUsePage{}
		u.pages.Store(&all)
	}

	return all[n]
}

func (u *retiringUseTracker) usesForSlot(index uint32) (g machine.RetiringUses) {
	all := u.currentPages()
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
func (u *retiringUseTracker) clearSlot(index uint32) {
	all := u.currentPages()
	if n := int(index / timesPerPage); n < len(all) && all[n] != nil {
		all[n].count[index%timesPerPage].Store(0)
		all[n].lastUsedAt[index%timesPerPage].Store(0)
		all[n].dirty.Store(true)
	}
}

// recordUse records that the machine with the given row index presented the retiring version.
func (u *retiringUseTracker) recordUse(index uint32, now time.Time) {
	p := u.pageFor(index)
	p.count[index%timesPerPage].Add(1)
	p.lastUsedAt[index%timesPerPage].Store(now.UnixMicro())
	p.dirty.Store(true)
}

// RecordRetiringUse records that an authenticated machine presented the retiring version of a material.
func (s *Store) RecordRetiringUse(kind, id string, now time.Time) {
	sh, h := s.lockHotRow(id)
	defer sh.mu.Unlock()
	if h != nil {
		s.useTrackerFor(kind).recordUse(h.slot, now)
	}
}

// RecordRetiringUseByPath counts one use of the retiring version of a material by a caller that is not a known
// machine. path is the API path of the request.
func (s *Store) RecordRetiringUseByPath(kind, path string, now time.Time) {
	u := s.useTrackerFor(kind)
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.usesByPath == nil {
		u.usesByPath = map[string]rotation.RetiringPathUsage{}
	}
	c := u.usesByPath[path]
	c.Path, c.Uses, c.LastUseAt = path, c.Uses+1, now.UTC()
	u.usesByPath[path], u.pathsDirty = c, true
}

// RetiringUsesByPath returns how often unidentified callers presented the retiring version, sorted by API path.
func (s *Store) RetiringUsesByPath(_ context.Context, kind string) ([]rotation.RetiringPathUsage, error) {
	u := s.useTrackerFor(kind)
	u.mu.Lock()
	defer u.mu.Unlock()
	out := make([]rotation.RetiringPathUsage, 0, len(u.usesByPath))
	for _, c := range u.usesByPath {
		out = append(out, c)
	}
	slices.SortFunc(out, func(a, b rotation.RetiringPathUsage) int { return strings.Compare(a.Path, b.Path) })
	return out, nil
}

func (u *retiringUseTracker) load(t *bbolt.Tx) error {
	return t.Bucket(bucketUses).ForEach(func(k, v []byte) error {
		key, ok := u.trimPrefix(k)
		if !ok {
			return nil
		}

		if path, ok := strings.CutPrefix(key, callerKey); ok {
			if len(v) == 16 {
				if u.usesByPath == nil {
					u.usesByPath = map[string]rotation.RetiringPathUsage{}
				}
				u.usesByPath[path] = rotation.RetiringPathUsage{Path: path, Uses: int64(binary.BigEndian.Uint64(v)),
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
func (u *retiringUseTracker) flush(t *tx) (some bool, err error) {
	for n, p := range u.currentPages() {
		// Clear the dirty flag before reading the page, so that a concurrent update marks the page dirty again.
		if p == nil || !p.dirty.Swap(false) {
			continue
		}
		some = true
		t.onRollback = append(t.onRollback, func() { p.dirty.Store(true) })
		t.put(bucketUses, append([]byte(u.keyPrefix), pageKey(n)...), p.encode())
	}

	u.mu.Lock()
	defer u.mu.Unlock()

	if !u.pathsDirty {
		return some, nil
	}

	u.pathsDirty = false
	t.onRollback = append(t.onRollback, func() {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.pathsDirty = true
	})

	for path, c := range u.usesByPath {
		v := binary.BigEndian.AppendUint64(nil, uint64(c.Uses))
		v = binary.BigEndian.AppendUint64(v, uint64(c.LastUseAt.UnixMicro()))
		t.put(bucketUses, []byte(u.keyPrefix+callerKey+path), v)
	}

	return true, nil
}

// reset clears all usage counts when a different version starts to retire. It can also drop a use that is
// recorded just after the commit. That is harmless: either the use was of the previous version, or the
// machine's next check-in records it again.
func (u *retiringUseTracker) reset(t *tx) error {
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
		for _, p := range u.currentPages() {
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
		u.usesByPath, u.pathsDirty = nil, false
	})

	return nil
}
