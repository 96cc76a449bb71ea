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
	"fleet.example/fleet/planed/store/ledger"
)

// The "uses" type tracks which clients still present the retiring version of one kind of material. Counting only
// updates a page in memory. The pages are created on demand and flushed every few seconds.
type uses struct {
	// prefix is the prefix of the keys in the bucket. It is empty for the gate token, whose keys predate the
	// other materials.
	prefix string
	mu     sync.Mutex // guards page creation and the fields "callers" and "dirty"
	pages  atomic.Pointer[[]*usePage]
	// callers holds the uses by unidentified callers, keyed by API path.
	callers map[string]rotation.Caller
	dirty   bool // the callers map has unflushed changes
}

// usePage holds counts, and times in microseconds since 1970.
type usePage struct {
	dirty atomic.Bool
	count [perPage]atomic.Int64
	last  [perPage]atomic.Int64
}

// callerKey marks the keys of callers in the bucket. Such a key consists of the prefix,
// callerKey and the path. The key of a page consists of the prefix and the four bytes of the
// page number.
const callerKey = "path:"

func (s *Store) usesOf(kind string) *uses { return &s.uses[max(0, slices.Index(ledger.Kinds, kind))] }

func (s *Store) initUses() {
	for i := range s.uses {
		if i > 0 {
			s.uses[i].prefix = ledger.Kinds[i] + ":"
		}
	}
}

// own removes the prefix from a key. ok is false if the key belongs to another
// kind of material.
func (u *uses) own(key []byte) (rest string, ok bool) {
	if u.prefix == "" {
		return string(key), len(key) == 4 || strings.HasPrefix(string(key), callerKey)
	}
	return strings.CutPrefix(string(key), u.prefix)
}

func (u *usePage) encode() []byte {
	b := make([]byte, 0, 16*perPage)
	for i := range u.count {
		b = binary.BigEndian.AppendUint64(b, uint64(u.count[i].Load()))
		b = binary.BigEndian.AppendUint64(b, uint64(u.last[i].Load()))
	}
	return b
}

func (u *usePage) decode(b []byte) {
	for i := 0; i < perPage && 16*i+16 <= len(b); i++ {
		u.count[i].Store(int64(binary.BigEndian.Uint64(b[16*i:])))
		u.last[i].Store(int64(binary.BigEndian.Uint64(b[16*i+8:])))
	}
}

func (u *uses) all() []*usePage {
	if p := u.pages.Load(); p != nil {
		return *p
	}
	return nil
}

// page returns the page that contains an index, creating the page if necessary.
func (u *uses) page(index uint32) *usePage {
	n := int(index / perPage)
	if all := u.all(); n < len(all) && all[n] != nil {
		return all[n]
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	all := slices.Clone(u.all())
	for len(all) <= n {
		all = append(all, nil)
	}
	if all[n] == nil {
		all[n] = &usePage{}
		u.pages.Store(&all)
	}
	return all[n]
}

func (u *uses) of(index uint32) (g machine.Uses) {
	all := u.all()
	n := int(index / perPage)
	if n >= len(all) || all[n] == nil {
		return g
	}
	g.Count = all[n].count[index%perPage].Load()
	if v := all[n].last[index%perPage].Load(); v != 0 {
		g.Last = time.UnixMicro(v).UTC()
	}
	return g
}

// forget resets the counts at an index, so that a new machine can reuse it.
func (u *uses) forget(index uint32) {
	all := u.all()
	if n := int(index / perPage); n < len(all) && all[n] != nil {
		all[n].count[index%perPage].Store(0)
		all[n].last[index%perPage].Store(0)
		all[n].dirty.Store(true)
	}
}

// used counts a use by a machine.
func (u *uses) used(index uint32, now time.Time) {
	p := u.page(index)
	p.count[index%perPage].Add(1)
	p.last[index%perPage].Store(now.UnixMicro())
	p.dirty.Store(true)
}

// MachineUsed counts a use by a machine that proved its identity.
func (s *Store) MachineUsed(kind, id string, now time.Time) {
	sh, h := s.hot(id)
	defer sh.mu.Unlock()
	if h != nil {
		s.usesOf(kind).used(h.index, now)
	}
}

// CallerUsed counts one use of the retiring version of a material by a caller that is not a known
// machine. path is the API path of the request.
func (s *Store) CallerUsed(kind, path string, now time.Time) {
	u := s.usesOf(kind)
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.callers == nil {
		u.callers = map[string]rotation.Caller{}
	}
	c := u.callers[path]
	c.Path, c.Uses, c.Last = path, c.Uses+1, now.UTC()
	u.callers[path], u.dirty = c, true
}

// Callers returns the uses by unidentified callers, sorted by API path.
func (s *Store) Callers(_ context.Context, kind string) ([]rotation.Caller, error) {
	u := s.usesOf(kind)
	u.mu.Lock()
	defer u.mu.Unlock()
	out := make([]rotation.Caller, 0, len(u.callers))
	for _, c := range u.callers {
		out = append(out, c)
	}
	slices.SortFunc(out, func(a, b rotation.Caller) int { return strings.Compare(a.Path, b.Path) })
	return out, nil
}

func (u *uses) load(t *bbolt.Tx) error {
	return t.Bucket(bucketUses).ForEach(func(k, v []byte) error {
		key, ok := u.own(k)
		if !ok {
			return nil
		}
		if path, ok := strings.CutPrefix(key, callerKey); ok {
			if len(v) == 16 {
				if u.callers == nil {
					u.callers = map[string]rotation.Caller{}
				}
				u.callers[path] = rotation.Caller{Path: path, Uses: int64(binary.BigEndian.Uint64(v)),
					Last: time.UnixMicro(int64(binary.BigEndian.Uint64(v[8:]))).UTC()}
			}
			return nil
		}
		if len(key) == 4 {
			if n := binary.BigEndian.Uint32([]byte(key)); n < 1<<22 {
				u.page(n * perPage).decode(v)
			}
		}
		return nil
	})
}

// flush writes what has changed, within the transaction of Flush.
func (u *uses) flush(t *tx) (some bool, err error) {
	for n, p := range u.all() {
		// Clear the flag before reading the values, as in Store.Flush.
		if p == nil || !p.dirty.Swap(false) {
			continue
		}
		some = true
		t.undo = append(t.undo, func() { p.dirty.Store(true) })
		t.put(bucketUses, append([]byte(u.prefix), pageKey(n)...), p.encode())
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.dirty {
		return some, nil
	}
	u.dirty = false
	t.undo = append(t.undo, func() {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.dirty = true
	})
	for path, c := range u.callers {
		v := binary.BigEndian.AppendUint64(nil, uint64(c.Uses))
		v = binary.BigEndian.AppendUint64(v, uint64(c.Last.UnixMicro()))
		t.put(bucketUses, []byte(u.prefix+callerKey+path), v)
	}
	return true, nil
}

// reset removes all counts, because another version is retiring from now on. A use that is counted between the
// commit and the update of memory is forgotten too. That is harmless: either the use belongs to the previous
// version, or the machine repeats it with its next check.
func (u *uses) reset(t *tx) error {
	var keys [][]byte
	err := t.Bucket(bucketUses).ForEach(func(k, _ []byte) error {
		if _, ok := u.own(k); ok {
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
	t.after = append(t.after, func() {
		for _, p := range u.all() {
			if p == nil {
				continue
			}
			for i := range p.count {
				p.count[i].Store(0)
				p.last[i].Store(0)
			}
		}
		u.mu.Lock()
		defer u.mu.Unlock()
		u.callers, u.dirty = nil, false
	})
	return nil
}
