package bolt

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"slices"
)

// postponed describes a leaf page that pageCheck.sweep will read later. The leaves of a tree are spread over the
// whole file, so reading them in key order would cost one disk seek per leaf.
type postponed struct {
	id             uint64
	bucket         *subtree
	floor, ceiling []byte // the keys must be in [floor, ceiling); the last leaf has no ceiling
}

// postpone tries to queue a child of a branch page for pageCheck.sweep to read later, and reports whether it did.
// t.floor must hold the child's key.
func (s *pageCheck) postpone(t *subtree, id uint64, depth int) bool {
	if !s.inFileOrder || t.name == "" {
		return false
	}

	key := bytes.Clone(t.floor)
	if t.open != nil {
		t.open.ceiling, t.open = key, nil
	}
	if depth != t.leafDepth {
		return false
	}

	t.open = &postponed{id: id, bucket: t, floor: key}
	t.last = append(t.last[:0], key...)
	s.later = append(s.later, t.open)
	return true
}

// sweep reads the postponed leaves in order of their file offsets.
func (s *pageCheck) sweep() {
	slices.SortFunc(s.later, func(a, b *postponed) int { return cmp.Compare(a.id, b.id) })
	s.inFileOrder, s.file = false, &readAhead{file: s.file}
	var t subtree
	for i, p := range s.later {
		t = subtree{name: p.bucket.name, last: t.last[:0], floor: append(t.floor[:0], p.floor...)}
		if s.walk(&t, p.id, p.bucket.leafDepth); p.ceiling != nil && bytes.Compare(t.last, p.ceiling) >= 0 {
			s.lost(&t, fmt.Sprintf("page %d", p.id))
		}
		s.later[i] = nil
	}
}

// readAhead turns many small reads at ascending offsets into a few large ones.
type readAhead struct {
	file     io.ReaderAt
	from, to int64 // the part of the file that is in the buffer
	buffer   [256 << 10]byte
}

func (r *readAhead) ReadAt(b []byte, at int64) (int, error) {
	if end := at + int64(len(b)); at < r.from || end > r.to {
		n, _ := r.file.ReadAt(r.buffer[:], at)
		if r.from, r.to = at, at+int64(n); end > r.to {
			return r.file.ReadAt(b, at) // retry without read-ahead: the error may lie outside the requested range
		}
	}
	return copy(b, r.buffer[at-r.from:]), nil
}
