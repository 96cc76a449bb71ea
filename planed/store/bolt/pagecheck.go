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
	// onRecord runs for each readable value, and onUnreadable for each unreadable part. Either can be nil.
	onRecord     func(bucket string, key, value []byte)
	onUnreadable func(bucket string)
	// If inFileOrder is set, records are visited by file offset rather than by key. This is much faster if the file
	// is not in the page cache, but needs about 100 bytes of memory for each page.
	inFileOrder bool
	postponed   []*postponedLeaf

	problem            string           // the first problem found, or ""
	txID               uint64           // the number of the last transaction in the file
	metaPageUnreadable bool             // one of the two meta pages is unreadable, possibly the newer one
	usedPages          []bool           // whether each page is accounted for, indexed by page number
	buffers            [maxDepth][]byte // one for each level of the tree
}

// bucketWalk tracks the progress of validating one bucket.
type bucketWalk struct {
	bucketName string // the bucket's name, or "" for the root bucket
	lastKey    []byte // the most recent leaf key
	lowerBound []byte // the most recent branch key, a lower bound for the keys that follow

	leafDepth     int            // the depth of the first leaf, or 0 before it is read
	lastPostponed *postponedLeaf // the leaf most recently queued for readPostponed; the next branch key is its upper bound
}

func (c *pageCheck) recordFirstProblem(format string, args ...any) {
	if c.problem == "" {
		c.problem = fmt.Sprintf(format, args...)
	}
}

func (c *pageCheck) run() {
	meta := c.newestMeta()
	if meta == nil {
		c.recordFirstProblem("its header is unreadable")
		return
	}

	root, freelist, pages := u64(meta[16:]), u64(meta[32:]), u64(meta[40:])
	if pages > c.size/c.pageSize {
		c.recordFirstProblem("it contains only %d of %d bytes", c.size, pages*c.pageSize)
	}

	c.usedPages = make([]bool, min(pages, c.size/c.pageSize))
	c.txID = u64(meta[48:])
	c.walk(&bucketWalk{}, root, 0)
	c.readPostponed()
	if freelist != noFreelist && !c.markFreelist(c.readPage(freelist, 0)) {
		c.recordFirstProblem("the list of free pages is wrong")
	}
}

// newestMeta returns the meta page that bbolt uses, without the page header. One unreadable meta page
// does not count as damage, because a crash can leave one.
func (c *pageCheck) newestMeta() (newest []byte) {
	for n := range uint64(2) {
		b := make([]byte, headerSize+metaSize)
		_, err := c.file.ReadAt(b, int64(n*c.pageSize))
		meta, sum := b[headerSize:], fnv.New64a()
		sum.Write(meta[:metaSize-8])
		if err != nil || sum.Sum64() != u64(meta[metaSize-8:]) {
			c.metaPageUnreadable = true
		} else if newest == nil || u64(meta[48:]) > u64(newest[48:]) {
			newest = meta
		}
	}

	return newest
}

// markUsed marks a page as used. It returns false if the page does not exist or is used already.
func (c *pageCheck) markUsed(id uint64) bool {
	if id < 2 || id >= uint64(len(c.usedPages)) || c.usedPages[id] {
		return false
	}
	c.usedPages[id] = true
	return true
}

// readPage reads a page and its overflow pages, and marks them as used. It returns nil if that fails.
func (c *pageCheck) readPage(id uint64, depth int) []byte {
	if depth >= maxDepth {
		return nil
	}

	b := c.buffers[depth][:0]
	for n := uint64(0); n == 0 || n <= u32(b[12:]); n++ {
		if !c.markUsed(id + n) {
			return nil
		}
		b = slices.Grow(b, int(c.pageSize))[:(n+1)*c.pageSize]
		if _, err := c.file.ReadAt(b[n*c.pageSize:], int64((id+n)*c.pageSize)); err != nil {
			c.recordFirstProblem("%s", err)
			return nil
		}
		if u64(b) != id || id+u32(b[12:]) >= uint64(len(c.usedPages)) {
			return nil
		}
	}

	c.buffers[depth] = b
	return b
}

func (c *pageCheck) markFreelist(page []byte) bool {
	if page == nil || u16(page[8:]) != freelistPage {
		return false
	}

	count, ids := u16(page[10:]), page[headerSize:]
	if count == longFreelist {
		count, ids = u64(ids), ids[8:]
	}

	for ; count > 0; count, ids = count-1, ids[8:] {
		if len(ids) < 8 || !c.markUsed(u64(ids)) {
			return false
		}
	}

	return true
}

// walk reads a page and all pages below it. It continues after damage.
func (c *pageCheck) walk(t *bucketWalk, id uint64, depth int) {
	if page := c.readPage(id, depth); !c.walkBranch(t, page, depth) && !c.walkLeaf(t, page, depth) {
		c.reportUnreadable(t, fmt.Sprintf("page %d", id))
	}
}

func (c *pageCheck) reportUnreadable(t *bucketWalk, part string) {
	if t.bucketName != "" {
		part += fmt.Sprintf(" of the table %.40q", t.bucketName)
	}
	c.recordFirstProblem("%s is unreadable", part)
	if c.onUnreadable != nil {
		c.onUnreadable(t.bucketName)
	}
}

// elementCount returns the number of elements in a page. ok is false unless the page is a valid page of the given
// kind.
func elementCount(page []byte, kind uint64) (count uint64, ok bool) {
	if len(page) < headerSize || u16(page[8:]) != kind {
		return 0, false
	}
	count = u16(page[10:])
	return count, (1+count)*headerSize <= uint64(len(page))
}

func (c *pageCheck) walkBranch(t *bucketWalk, page []byte, depth int) bool {
	count, ok := elementCount(page, branchPage)
	for i := uint64(1); ok && i <= count; i++ {
		e := page[i*headerSize:]
		start, end := u32(e), u32(e)+u32(e[4:])
		if end > uint64(len(e)) || !t.isInOrder(e[start:end]) {
			return false
		}
		t.lowerBound = append(t.lowerBound[:0], e[start:end]...)
		if child := u64(e[8:]); !c.tryPostponeLeaf(t, child, depth+1) {
			c.walk(t, child, depth+1)
		}
	}

	return ok && count > 0
}

func (c *pageCheck) walkLeaf(t *bucketWalk, page []byte, depth int) bool {
	count, ok := elementCount(page, leafPage)
	t.leafDepth = cmp.Or(t.leafDepth, depth)
	for i := uint64(1); ok && i <= count; i++ {
		e := page[i*headerSize:]
		start := u32(e[4:])
		middle := start + u32(e[8:])
		end := middle + u32(e[12:])
		if end > uint64(len(e)) || !t.isInOrder(e[start:middle]) {
			return false
		}

		t.lastKey = append(t.lastKey[:0], e[start:middle]...)
		switch value := e[middle:end]; {
		case u32(e)&bucketElement != 0:
			c.walkBucket(&bucketWalk{bucketName: string(t.lastKey)}, value, depth+1)
		case t.bucketName == "":
			return false
		case c.onRecord != nil:
			c.onRecord(t.bucketName, t.lastKey, value)
		}
	}

	return ok
}

// walkBucket reads a bucket. A small bucket is stored inline: its root page number is 0, and its only leaf follows
// the header.
func (c *pageCheck) walkBucket(t *bucketWalk, value []byte, depth int) {
	switch {
	case len(value) < headerSize || depth >= maxDepth:
		c.reportUnreadable(t, "the header")
	case u64(value) != 0:
		c.walk(t, u64(value), depth)
	case !c.walkLeaf(t, value[headerSize:], depth):
		c.reportUnreadable(t, "the content")
	}
}

func (w *bucketWalk) isInOrder(key []byte) bool {
	return bytes.Compare(key, w.lastKey) > 0 && bytes.Compare(key, w.lowerBound) >= 0
}

func u16(b []byte) uint64 { return uint64(binary.NativeEndian.Uint16(b)) }
func u32(b []byte) uint64 { return uint64(binary.NativeEndian.Uint32(b)) }
func u64(b []byte) uint64 { return binary.NativeEndian.Uint64(b) }
