package bolt

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"io"
	"slices"
)

// The layout of a bbolt file, version 2 (go.etcd.io/bbolt/internal/common).
const (
	// headerSize is the size of a page header, of an element and of a bucket header, in bytes.
	headerSize = 16
	metaSize   = 64 // the last 8 bytes are a checksum of the preceding bytes

	branchPage    = 0x01
	leafPage      = 0x02
	freelistPage  = 0x10
	bucketElement = 0x01

	longFreelist = 0xffff // marks a free list whose real count is in its first word
	noFreelist   = ^uint64(0)
	maxDepth     = 64 // recursion limit, far above the depth of any valid tree
)

// A pageCheck validates the structure of a bbolt file by reading its pages directly.
//
// bbolt maps its file into memory and trusts every page number and offset in it. A short file ends
// the process with SIGBUS, a bad page with a panic, and a cycle of pages with a stack overflow, which
// no program can recover from. So bbolt gets a file only after a pageCheck has shown that
//
//   - every page of the tree is in the file, and every element is in its page,
//   - no page is used twice, or is both used and free,
//   - the keys of each bucket ascend.
//
// Pages have no checksums, so a pageCheck does not notice a changed value. The file must not change
// during a pageCheck.
type pageCheck struct {
	file           io.ReaderAt
	size, pageSize uint64 // in bytes
	// The "record" callback runs for each readable value, and "gap" for each unreadable part. Either can be nil.
	record func(bucket string, key, value []byte)
	gap    func(bucket string)
	// If inFileOrder is set, records are visited by file offset rather than by key. This is much faster if the file
	// is not in the page cache, but needs about 100 bytes of memory for each page.
	inFileOrder bool
	later       []*postponed

	problem    string           // the first problem found, or ""
	commit     uint64           // the number of the last transaction in the file
	lostHeader bool             // one of the two meta pages is unreadable, possibly the newer one
	taken      []bool           // whether each page is accounted for, indexed by page number
	buffers    [maxDepth][]byte // one for each level of the tree
}

// subtree tracks the progress of validating one bucket.
type subtree struct {
	name  string // the bucket's name, or "" for the root bucket
	last  []byte // the most recent leaf key
	floor []byte // the most recent branch key, a lower bound for the keys that follow

	leafDepth int        // the depth of the first leaf, or 0 before it is read
	open      *postponed // the leaf most recently queued for sweep; the next branch key is its upper bound
}

func (s *pageCheck) found(format string, args ...any) {
	if s.problem == "" {
		s.problem = fmt.Sprintf(format, args...)
	}
}

func (s *pageCheck) run() {
	meta := s.newestMeta()
	if meta == nil {
		s.found("its header is unreadable")
		return
	}

	root, freelist, pages := u64(meta[16:]), u64(meta[32:]), u64(meta[40:])
	if pages > s.size/s.pageSize {
		s.found("it contains only %d of %d bytes", s.size, pages*s.pageSize)
	}

	s.taken = make([]bool, min(pages, s.size/s.pageSize))
	s.commit = u64(meta[48:])
	s.walk(&subtree{}, root, 0)
	s.sweep()
	if freelist != noFreelist && !s.takeFree(s.page(freelist, 0)) {
		s.found("the list of free pages is wrong")
	}
}

// newestMeta returns the meta page that bbolt uses, without the page header. One unreadable meta page
// does not count as damage, because a crash can leave one.
func (s *pageCheck) newestMeta() (newest []byte) {
	for n := range uint64(2) {
		b := make([]byte, headerSize+metaSize)
		_, err := s.file.ReadAt(b, int64(n*s.pageSize))
		meta, sum := b[headerSize:], fnv.New64a()
		sum.Write(meta[:metaSize-8])
		if err != nil || sum.Sum64() != u64(meta[metaSize-8:]) {
			s.lostHeader = true
		} else if newest == nil || u64(meta[48:]) > u64(newest[48:]) {
			newest = meta
		}
	}

	return newest
}

// take marks a page as used. It returns false if the page does not exist or is used already.
func (s *pageCheck) take(id uint64) bool {
	if id < 2 || id >= uint64(len(s.taken)) || s.taken[id] {
		return false
	}
	s.taken[id] = true
	return true
}

// page reads a page and its overflow pages, and marks them as used. It returns nil if that fails.
func (s *pageCheck) page(id uint64, depth int) []byte {
	if depth >= maxDepth {
		return nil
	}

	b := s.buffers[depth][:0]
	for n := uint64(0); n == 0 || n <= u32(b[12:]); n++ {
		if !s.take(id + n) {
			return nil
		}
		b = slices.Grow(b, int(s.pageSize))[:(n+1)*s.pageSize]
		if _, err := s.file.ReadAt(b[n*s.pageSize:], int64((id+n)*s.pageSize)); err != nil {
			s.found("%s", err)
			return nil
		}
		if u64(b) != id || id+u32(b[12:]) >= uint64(len(s.taken)) {
			return nil
		}
	}

	s.buffers[depth] = b
	return b
}

func (s *pageCheck) takeFree(page []byte) bool {
	if page == nil || u16(page[8:]) != freelistPage {
		return false
	}

	count, ids := u16(page[10:]), page[headerSize:]
	if count == longFreelist {
		count, ids = u64(ids), ids[8:]
	}

	for ; count > 0; count, ids = count-1, ids[8:] {
		if len(ids) < 8 || !s.take(u64(ids)) {
			return false
		}
	}

	return true
}

// walk reads a page and all pages below it. It continues after damage.
func (s *pageCheck) walk(t *subtree, id uint64, depth int) {
	if page := s.page(id, depth); !s.branch(t, page, depth) && !s.leaf(t, page, depth) {
		s.lost(t, fmt.Sprintf("page %d", id))
	}
}

func (s *pageCheck) lost(t *subtree, part string) {
	if t.name != "" {
		part += fmt.Sprintf(" of the table %.40q", t.name)
	}
	s.found("%s is unreadable", part)
	if s.gap != nil {
		s.gap(t.name)
	}
}

// elements returns the number of elements in a page. ok is false unless the page is a valid page of the given
// kind.
func elements(page []byte, kind uint64) (count uint64, ok bool) {
	if len(page) < headerSize || u16(page[8:]) != kind {
		return 0, false
	}
	count = u16(page[10:])
	return count, (1+count)*headerSize <= uint64(len(page))
}

func (s *pageCheck) branch(t *subtree, page []byte, depth int) bool {
	count, ok := elements(page, branchPage)
	for i := uint64(1); ok && i <= count; i++ {
		e := page[i*headerSize:]
		start, end := u32(e), u32(e)+u32(e[4:])
		if end > uint64(len(e)) || !t.follows(e[start:end]) {
			return false
		}
		t.floor = append(t.floor[:0], e[start:end]...)
		if child := u64(e[8:]); !s.postpone(t, child, depth+1) {
			s.walk(t, child, depth+1)
		}
	}

	return ok && count > 0
}

func (s *pageCheck) leaf(t *subtree, page []byte, depth int) bool {
	count, ok := elements(page, leafPage)
	t.leafDepth = cmp.Or(t.leafDepth, depth)
	for i := uint64(1); ok && i <= count; i++ {
		e := page[i*headerSize:]
		start := u32(e[4:])
		middle := start + u32(e[8:])
		end := middle + u32(e[12:])
		if end > uint64(len(e)) || !t.follows(e[start:middle]) {
			return false
		}

		t.last = append(t.last[:0], e[start:middle]...)
		switch value := e[middle:end]; {
		case u32(e)&bucketElement != 0:
			s.bucket(&subtree{name: string(t.last)}, value, depth+1)
		case t.name == "":
			return false
		case s.record != nil:
			s.record(t.name, t.last, value)
		}
	}

	return ok
}

// bucket reads a bucket. A small bucket is stored inline: its root page number is 0, and its only leaf follows
// the header.
func (s *pageCheck) bucket(t *subtree, value []byte, depth int) {
	switch {
	case len(value) < headerSize || depth >= maxDepth:
		s.lost(t, "the header")
	case u64(value) != 0:
		s.walk(t, u64(value), depth)
	case !s.leaf(t, value[headerSize:], depth):
		s.lost(t, "the content")
	}
}

func (t *subtree) follows(key []byte) bool {
	return bytes.Compare(key, t.last) > 0 && bytes.Compare(key, t.floor) >= 0
}

func u16(b []byte) uint64 { return uint64(binary.NativeEndian.Uint16(b)) }
func u32(b []byte) uint64 { return uint64(binary.NativeEndian.Uint32(b)) }
func u64(b []byte) uint64 { return binary.NativeEndian.Uint64(b) }
