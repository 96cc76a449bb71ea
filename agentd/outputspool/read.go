package outputspool

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"sort"
	"strconv"
	"strings"
	"sync/atomic"
)

// Reader gives read access to the output that a spool had when it was opened.
type Reader struct {
	dir  string
	segs []segment
}

// Open opens the spool in dir for reading. A partial last record is ignored. If the writer still runs, it can
// delete old output, and a cursor then returns an error.
func Open(dir string) (*Reader, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}

	st := &Reader{dir: dir}
	for _, e := range entries {
		name, ok := strings.CutSuffix(e.Name(), segmentSuffix)
		if !ok {
			continue
		}
		start, err := strconv.ParseInt(name, 16, 64)
		if err != nil || start < 0 {
			continue
		}
		st.segs = append(st.segs, segment{startOffset: start, endOffset: start})
	}

	sort.Slice(st.segs, func(i, j int) bool { return st.segs[i].startOffset < st.segs[j].startOffset })
	for i := range st.segs {
		g := &st.segs[i]
		if i+1 < len(st.segs) {
			g.endOffset = st.segs[i+1].startOffset
			continue
		}
		if g.endOffset, err = scanSegmentEnd(segmentPath(dir, g.startOffset), g.startOffset); err != nil {
			return nil, err
		}
	}

	return st, nil
}

// scanSegmentEnd returns the offset after the last complete record of a segment file.
func scanSegmentEnd(path string, start int64) (int64, error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return 0, err
	}

	var head [headerLen]byte
	end := start
	for pos := int64(0); ; {
		if _, err := f.ReadAt(head[:], pos); err != nil {
			return end, nil
		}
		n := int64(binary.BigEndian.Uint32(head[1:]))
		if n == 0 || n > MaxRecord || pos+headerLen+n > info.Size() {
			return end, nil
		}
		pos += headerLen + n
		end += n
	}
}

// State returns the range of output offsets that the spool holds.
func (r *Reader) State() State {
	var st State
	if n := len(r.segs); n > 0 {
		st.OldestOffset, st.EndOffset = r.segs[0].startOffset, r.segs[n-1].endOffset
	}
	return st
}

// Forget deletes all output, the oldest first, so that a crash leaves no gap.
func (r *Reader) Forget() error {
	for _, g := range r.segs {
		if err := os.Remove(segmentPath(r.dir, g.startOffset)); err != nil {
			return err
		}
	}
	return nil
}

// Cursor returns a cursor that starts at the given output offset.
func (r *Reader) Cursor(from int64) *Cursor {
	path := func(start int64) string { return segmentPath(r.dir, start) }
	return &Cursor{segmentPath: path, offset: max(from, 0), activeReads: new(atomic.Int32),
		locate: func(at int64) (State, segment) { return r.State(), segmentAt(r.segs, at) }}
}

// Cursor reads a spool forward. It is not safe for concurrent use.
type Cursor struct {
	segmentPath func(start int64) string // returns the path of a segment
	offset      int64
	locate      func(at int64) (State, segment) // returns the spool's state and the segment that contains offset `at`
	activeReads *atomic.Int32                   // see Spool.activeReads

	file             *os.File
	source           io.ReaderAt // the file, or the content of a segment in memory
	segmentStart     int64       // start offset of the open segment
	filePos          int64       // position of the next record in the segment file
	nextRecordOffset int64       // output offset of the next record
	buf              []byte      // read-ahead buffer; starts at filePos in the segment file
	spoolEnd         int64       // State.EndOffset at the last call of Next
	spoolEndAtFill   int64       // State.EndOffset when buf was filled; later bytes may be a partial record
	skipTarget       Position
}

// Chunk is a piece of output. If Data is nil, the output in [Offset, LostEndOffset) was deleted.
type Chunk struct {
	Stream        byte
	Offset        int64
	Data          []byte // valid until the next call of Next
	LostEndOffset int64
}

// errDamaged means that a segment file is too short or contains invalid records.
var errDamaged = errors.New("spool segment is damaged")

// Offset returns the offset of the next byte.
func (c *Cursor) Offset() int64 { return c.offset }

// SkipTo moves the cursor to the end of a record. The caller uses it to skip output that it has already sent
// without reading it from the spool.
func (c *Cursor) SkipTo(to Position) {
	c.offset, c.skipTarget = to.Offset, to
	if to.segmentStart != c.segmentStart {
		c.Close() // a deleted file uses disk space for as long as it is open
	}
}

// Next returns the next chunk, with at most limit bytes of data. ok is false if the spool has no
// further output yet.
func (c *Cursor) Next(limit int) (chunk Chunk, ok bool, err error) {
	c.activeReads.Add(1)
	defer c.activeReads.Add(-1)

	for {
		st, g := c.locate(c.offset)
		if c.offset >= st.EndOffset {
			return Chunk{}, false, nil
		}

		c.spoolEnd = st.EndOffset
		if c.offset < st.OldestOffset {
			chunk = Chunk{Offset: c.offset, LostEndOffset: st.OldestOffset}
			c.offset = st.OldestOffset
			return chunk, true, nil
		}

		if g.unsavedData != nil {
			if c.segmentStart != g.startOffset {
				c.resetToSegment(g.startOffset)
			}
			c.source = bytes.NewReader(g.unsavedData)
		} else if c.file == nil || c.segmentStart != g.startOffset {
			if err := c.open(g.startOffset); err != nil {
				if errors.Is(err, os.ErrNotExist) {
					if now, _ := c.locate(c.offset); now.OldestOffset > c.offset {
						continue // the segment was deleted in the meantime
					}
				}
				return Chunk{}, false, err
			}
		}

		if p := c.skipTarget; p.segmentStart == c.segmentStart && p.Offset > c.nextRecordOffset && p.Offset <= c.offset {
			c.filePos, c.nextRecordOffset, c.buf = p.filePos, p.Offset, c.buf[:0]
		}

		return c.readChunk(limit)
	}
}

// resetToSegment closes the open segment, and goes to the first record of the segment that begins at the offset
// `start`.
func (c *Cursor) resetToSegment(start int64) {
	c.Close()
	c.segmentStart, c.filePos, c.nextRecordOffset, c.buf = start, 0, start, c.buf[:0]
}

func (c *Cursor) open(start int64) error {
	c.resetToSegment(start)
	f, err := os.Open(c.segmentPath(start))
	if err != nil {
		return err
	}
	c.file, c.source = f, f
	return nil
}

// readChunk returns the next bytes of output, stopping at the end of the current record.
func (c *Cursor) readChunk(limit int) (Chunk, bool, error) {
	for {
		if c.nextRecordOffset >= c.spoolEndAtFill {
			c.buf = c.buf[:0]
		}

		head, err := c.peek(headerLen)
		if err != nil {
			return Chunk{}, false, err
		}

		stream, n := head[0], int64(binary.BigEndian.Uint32(head[1:]))
		if n == 0 || n > MaxRecord {
			return Chunk{}, false, errDamaged
		}

		if c.nextRecordOffset+n <= c.offset {
			c.skip(headerLen + n)
			c.nextRecordOffset += n
			continue
		}

		rec, err := c.peek(int(headerLen + n))
		if err != nil {
			return Chunk{}, false, err
		}

		data := rec[headerLen:][c.offset-c.nextRecordOffset:]
		chunk := Chunk{Stream: stream, Offset: c.offset, Data: data[:min(len(data), limit)]}
		c.offset += int64(len(chunk.Data))
		return chunk, true, nil
	}
}

// peek returns the next n bytes of the segment file without moving the cursor. It reads ahead.
func (c *Cursor) peek(n int) ([]byte, error) {
	if len(c.buf) >= n {
		return c.buf[:n], nil
	}
	if cap(c.buf) < MaxRecord+headerLen {
		c.buf = append(make([]byte, 0, 2*MaxRecord), c.buf...)
	}

	full := c.buf[:cap(c.buf)]
	m, err := c.source.ReadAt(full, c.filePos)
	c.spoolEndAtFill = c.spoolEnd

	c.buf = full[:m]
	if m >= n {
		return c.buf[:n], nil
	}
	if err == nil || err == io.EOF {
		err = errDamaged
	}

	return nil, err
}

func (c *Cursor) skip(n int64) {
	c.filePos += n
	if n >= int64(len(c.buf)) {
		c.buf = c.buf[:0]
		return
	}
	// Move the data to the start of the array, so that there is space after it for reading ahead.
	c.buf = c.buf[:copy(c.buf, c.buf[n:])]
}

// Close releases the open segment.
func (c *Cursor) Close() {
	if c.file != nil {
		c.file.Close()
		c.file = nil
	}
}
