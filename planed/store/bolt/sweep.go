package bolt

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"slices"
)

// postponedLeaf describes a leaf page that pageCheck.readPostponed will read later. The leaves of a tree are spread over the
// whole file, so reading them in key order would cost one disk seek per leaf.
type postponedLeaf struct {
	id                     uint64
	bucket                 *bucketWalk
	lowerBound, upperBound []byte // the keys must be in [lowerBound, upperBound); the last leaf has no upper bound
}

// tryPostponeLeaf tries to queue a child of a branch page for pageCheck.readPostponed to read later, and reports whether it did.
// t.lowerBound must hold the child's key.
func (c *pageCheck) tryPostponeLeaf(t *bucketWalk, id uint64, depth int) bool {
	if !c.inFileOrder || t.bucketName == "" {
		return false
	}

	key := bytes.Clone(t.lowerBound)
	if t.lastPostponed != nil {
		t.lastPostponed.upperBound, t.lastPostponed = key, nil
	}
	if depth != t.leafDepth {
		return false
	}

	t.lastPostponed = &postponedLeaf{id: id, bucket: t, lowerBound: key}
	t.lastKey = append(t.lastKey[:0], key...)
	c.postponed = append(c.postponed, t.lastPostponed)
	return true
}

// readPostponed reads the postponed leaves in order of their file offsets.
func (c *pageCheck) readPostponed() {
	slices.SortFunc(c.postponed, func(a, b *postponedLeaf) int { return cmp.Compare(a.id, b.id) })
	c.inFileOrder, c.file = false, &readAhead{file: c.file}
	var t bucketWalk
	for i, p := range c.postponed {
		t = bucketWalk{bucketName: p.bucket.bucketName, lastKey: t.lastKey[:0], lowerBound: append(t.lowerBound[:0], p.lowerBound...)}
		c.walk(&t, p.id, p.bucket.leafDepth)
		if p.upperBound != nil && bytes.Compare(t.lastKey, p.upperBound) >= 0 {
			c.reportUnreadable(&t, fmt.Sprintf("page %d", p.id))
		}
		c.postponed[i] = nil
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
