package filecopy

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
)

// FrameType is the first byte of a frame. It is followed by the length of the payload (four bytes, at most
// MaxPayload) and the payload. All numbers are big-endian. Times are in Unix nanoseconds. Modes have the
// nine permission bits of chmod(2). A "sum" is a 32-byte checksum (see checksumOf).
type FrameType byte

// The sender sends these frames. Directories and large files are numbered separately, each starting at 1, in
// the order sent. In the fields below, "u32 directory" and "u32 file" are these numbers. "u32 parent" is the
// number of the directory that contains the entry. "u64 block" is the index of a block in its file, from 0.
// "u64 count" is how many blocks the frame describes, starting with that block.
//
// Directory 0 is the directory that the receiver has opened as the destination. It gets a single
// entry. The frame of this entry contains no name, because the receiver chooses the name.
const (
	Dir     FrameType = 'D' // u32 directory, u32 parent, u32 mode, i64 time, name
	DirUp   FrameType = 'X' // u32 directory: all its entries were sent
	Symlink FrameType = 'L' // u32 parent, i64 time, u16 length of the name, name, target
	Small   FrameType = 'F' // u32 parent, u32 mode, i64 time, sum, u16 length of the name, name, content
	Large   FrameType = 'Q' // u32 file, u32 parent, u32 mode, i64 time, u64 size, u8 1 if it has holes, name
	Revise  FrameType = 'U' // as Large: the file has changed since then, and this is its mode, time and size (see live.go)
	Ask     FrameType = 'R' // u32 file, u64 block: requests the hashes of the receiver's existing blocks, from this one on
	Block   FrameType = 'B' // u32 file, u64 block, sum, content
	Keep    FrameType = 'K' // u32 file, u64 block, u64 count: the receiver's existing blocks are correct
	Hole    FrameType = 'Z' // u32 file, u64 block, u64 count: the blocks contain only zeros
	End     FrameType = 'E' // u32 file: all its blocks were sent
	Drop    FrameType = 'A' // u32 file: it will not be copied
	Query   FrameType = 'W' // u32 parent, i64 time, u64 size, name: requests the hash of an existing file (see resume.go)
	Sampled FrameType = 'V' // the SHA-256 of a file's samples, and then as Query: requests the hash only if the samples match
	Same    FrameType = 'S' // u8 1 if the file was announced, and then as Query: the existing file is correct
	Turn    FrameType = 'M' // a name, or nothing: the previous item of the group was sent, and this one begins (see turn.go)
	Over    FrameType = 'T' // the whole copy was sent
)

// The receiver sends these frames.
const (
	Go      FrameType = 'g' // u32 file, u8 verdict, u64 number of blocks that an earlier attempt wrote; answers Large
	Have    FrameType = 'h' // u32 file, u64 block, the SHA-256 of each block from this one on; answers Ask
	Hash    FrameType = 'w' // the SHA-256 of a file, or nothing; answers Query and Sampled
	Ack     FrameType = 'k' // u64 files, u64 bytes: how many the receiver has written so far
	Got     FrameType = 'r' // u64 bytes: how many the receiver has read from this connection (see pace.go)
	Yield   FrameType = 'y' // u64 1 or 0: the new value of Pacing.ShouldYield
	Taken   FrameType = 'm' // no payload: the previous item has arrived, or its problems were reported; answers Turn
	Flushed FrameType = 'f' // u64 each: files, directories, links, bytes, kept bytes, problems; then a name (see Checkpoint)
	Done    FrameType = 'd' // JSON Result; the last frame
)

// Both sides send these frames.
const (
	ProblemReport FrameType = 'P' // JSON Problem: a file or directory that is not copied
	Noop          FrameType = 'N' // no payload; shows that the connection still works
)

// A Go frame contains one of these verdicts.
const (
	VerdictSend    = 0 // send the content
	VerdictRefused = 2 // the file cannot be copied; a ProblemReport frame contains the reason
)

const (
	// BlockSize is the size of a large file's blocks in bytes. The last one can be shorter.
	BlockSize = 256 << 10
	// MaxSmall is the largest content of a Small frame in bytes.
	MaxSmall = 128 << 10
	// MaxPayload is the longest payload in bytes.
	MaxPayload = BlockSize + 64
	// maxHashesPerAsk is the maximum number of hashes that the receiver sends for one Ask.
	maxHashesPerAsk = 4096
	maxName         = 255
	maxSize         = 1 << 60
	maxLinkTarget   = 4096
	maxJSONPayload  = 64 << 10
	headerLen       = 5
	hashLen         = sha256.Size
)

// ErrMalformed is wrapped by every error about an invalid frame from the other side.
var ErrMalformed = errors.New("the other side of the copy violated the protocol")

func malformedf(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrMalformed, fmt.Sprintf(format, args...))
}

// FrameReader reads frames. The payload of a frame is valid until the next call of Next.
type FrameReader struct {
	r      io.Reader
	header [headerLen]byte
	buf    []byte
}

// NewFrameReader returns a FrameReader for r. The FrameReader makes many small reads, so r should be buffered.
func NewFrameReader(r io.Reader) *FrameReader { return &FrameReader{r: r} }

// Next returns the next frame. If the stream ends between two frames, the error is io.EOF.
// If it ends within a frame, the error is io.ErrUnexpectedEOF.
func (r *FrameReader) Next() (FrameType, []byte, error) {
	if _, err := io.ReadFull(r.r, r.header[:]); err != nil {
		return 0, nil, err
	}

	n := binary.BigEndian.Uint32(r.header[1:])
	if n > MaxPayload {
		return 0, nil, malformedf("frame of %d bytes is too long", n)
	}
	if cap(r.buf) < int(n) {
		r.buf = make([]byte, max(int(n), 4<<10))
	}

	p := r.buf[:n]
	if _, err := io.ReadFull(r.r, p); err != nil {
		if err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		return 0, nil, err
	}

	return FrameType(r.header[0]), p, nil
}

// setBuffer gives the FrameReader a new buffer. The payload that Next last returned remains in the old buffer, so the next call
// of Next does not overwrite it.
func (r *FrameReader) setBuffer(buf []byte) { r.buf = buf }

// appendFrameHeader appends the type of a frame and leaves room for its length.
func appendFrameHeader(b []byte, t FrameType) []byte { return append(b, byte(t), 0, 0, 0, 0) }

// patchFrameLength fills in the length of the frame that starts at b[at].
func patchFrameLength(b []byte, at int) []byte {
	n := len(b) - at - headerLen
	if n > MaxPayload {
		panic("tree: payload too long")
	}
	binary.BigEndian.PutUint32(b[at+1:], uint32(n))
	return b
}

// appendFrame appends a frame with the given type and payload to b.
func appendFrame(b []byte, t FrameType, payload []byte) []byte {
	at := len(b)
	return patchFrameLength(append(appendFrameHeader(b, t), payload...), at)
}

func appendU32(b []byte, n uint32) []byte { return binary.BigEndian.AppendUint32(b, n) }
func appendU64(b []byte, n uint64) []byte { return binary.BigEndian.AppendUint64(b, n) }

// dirFrame is the payload of Dir.
type dirFrame struct {
	id, parentID uint32
	mode         uint32
	mtime        int64
	name         string
}

func (f dirFrame) append(b []byte) []byte {
	at := len(b)
	b = appendU64(appendU32(appendU32(appendU32(appendFrameHeader(b, Dir), f.id), f.parentID), f.mode), uint64(f.mtime))
	return patchFrameLength(append(b, f.name...), at)
}

// symlinkFrame is the payload of Symlink.
type symlinkFrame struct {
	parentID     uint32
	mtime        int64
	name, target string
}

func (f symlinkFrame) append(b []byte) []byte {
	at := len(b)
	b = appendU64(appendU32(appendFrameHeader(b, Symlink), f.parentID), uint64(f.mtime))
	b = binary.BigEndian.AppendUint16(b, uint16(len(f.name)))
	return patchFrameLength(append(append(b, f.name...), f.target...), at)
}

// smallFileFrame is the payload of Small. `content` is valid until the next frame is read.
type smallFileFrame struct {
	parentID uint32
	mode     uint32
	mtime    int64
	checksum [hashLen]byte
	name     string
	content  []byte
}

func (f smallFileFrame) append(b []byte) []byte {
	at := len(b)
	b = appendU64(appendU32(appendU32(appendFrameHeader(b, Small), f.parentID), f.mode), uint64(f.mtime))
	b = append(b, f.checksum[:]...)
	b = binary.BigEndian.AppendUint16(b, uint16(len(f.name)))
	return patchFrameLength(append(append(b, f.name...), f.content...), at)
}

// largeFileFrame is the payload of Large and Revise.
type largeFileFrame struct {
	id, parentID uint32
	mode         uint32
	mtime        int64
	size         int64
	sparse       bool
	name         string
}

func (f largeFileFrame) append(b []byte) []byte { return f.appendAs(b, Large) }

func (f largeFileFrame) appendAs(b []byte, t FrameType) []byte {
	at := len(b)
	b = appendU64(appendU64(appendU32(appendU32(appendU32(appendFrameHeader(b, t), f.id), f.parentID), f.mode), uint64(f.mtime)), uint64(f.size))
	sparse := byte(0)
	if f.sparse {
		sparse = 1
	}
	return patchFrameLength(append(append(b, sparse), f.name...), at)
}

// blockCount returns how many blocks a file of this size has.
func blockCount(size int64) int64 { return (size + BlockSize - 1) / BlockSize }

func appendBlockFrame(b []byte, id uint32, index int64, sum [hashLen]byte, data []byte) []byte {
	at := len(b)
	b = appendU64(appendU32(appendFrameHeader(b, Block), id), uint64(index))
	return patchFrameLength(append(append(b, sum[:]...), data...), at)
}

// appendBlockRangeFrame appends a Keep, Hole or Ask. An Ask has no count.
func appendBlockRangeFrame(b []byte, t FrameType, id uint32, first, count int64) []byte {
	at := len(b)
	b = appendU64(appendU32(appendFrameHeader(b, t), id), uint64(first))
	if t != Ask {
		b = appendU64(b, uint64(count))
	}
	return patchFrameLength(b, at)
}

// appendIDFrame appends a frame whose only payload is a file or directory number.
func appendIDFrame(b []byte, t FrameType, id uint32) []byte {
	at := len(b)
	return patchFrameLength(appendU32(appendFrameHeader(b, t), id), at)
}

func appendVerdictFrame(b []byte, id uint32, verdict byte, existingBlocks int64) []byte {
	at := len(b)
	return patchFrameLength(appendU64(append(appendU32(appendFrameHeader(b, Go), id), verdict), uint64(existingBlocks)), at)
}

func appendBlockHashesFrame(b []byte, id uint32, first int64, sums []byte) []byte {
	at := len(b)
	return patchFrameLength(append(appendU64(appendU32(appendFrameHeader(b, Have), id), uint64(first)), sums...), at)
}

func appendProgressAck(b []byte, files, bytes int64) []byte {
	at := len(b)
	return patchFrameLength(appendU64(appendU64(appendFrameHeader(b, Ack), uint64(files)), uint64(bytes)), at)
}

func appendCountFrame(b []byte, t FrameType, n int64) []byte {
	at := len(b)
	return patchFrameLength(appendU64(appendFrameHeader(b, t), uint64(n)), at)
}

func appendYieldFrame(b []byte, yields bool) []byte {
	if yields {
		return appendCountFrame(b, Yield, 1)
	}
	return appendCountFrame(b, Yield, 0)
}

func appendJSONFrame(b []byte, t FrameType, v any) []byte {
	doc, err := json.Marshal(v)
	if err != nil {
		panic(err) // cannot happen: the value contains only strings and numbers
	}
	return appendFrame(b, t, doc)
}

// fieldReader reads the fields of a payload in order. If the payload is too short, the missing
// fields are zero and err is set.
type fieldReader struct {
	unread []byte
	err    error
}

func (f *fieldReader) take(n int) []byte {
	if f.err != nil || len(f.unread) < n {
		if f.err == nil {
			f.err = malformedf("frame is too short")
		}
		return nil
	}
	b := f.unread[:n]
	f.unread = f.unread[n:]
	return b
}

func (f *fieldReader) u8() byte {
	if b := f.take(1); b != nil {
		return b[0]
	}
	return 0
}

func (f *fieldReader) u16() int {
	if b := f.take(2); b != nil {
		return int(binary.BigEndian.Uint16(b))
	}
	return 0
}

func (f *fieldReader) u32() uint32 {
	if b := f.take(4); b != nil {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

func (f *fieldReader) i64() int64 {
	if b := f.take(8); b != nil {
		return int64(binary.BigEndian.Uint64(b))
	}
	return 0
}

// nonNegativeI64 reads a number that must not be negative.
func (f *fieldReader) nonNegativeI64() int64 {
	n := f.i64()
	if n < 0 && f.err == nil {
		f.err = malformedf("negative number")
		return 0
	}
	return n
}

func (f *fieldReader) hash() (h [hashLen]byte) {
	copy(h[:], f.take(hashLen))
	return h
}

func (f *fieldReader) rest() []byte {
	b := f.unread
	f.unread = nil
	return b
}

// checkFullyRead returns the first error. Unread bytes at the end of the payload are an error too.
func (f *fieldReader) checkFullyRead() error {
	if f.err == nil && len(f.unread) > 0 {
		f.err = malformedf("frame has %d extra bytes", len(f.unread))
	}
	return f.err
}

func parseDirFrame(p []byte) (d dirFrame, err error) {
	f := fieldReader{unread: p}
	d = dirFrame{id: f.u32(), parentID: f.u32(), mode: f.u32() & 0o777, mtime: f.i64(), name: string(f.rest())}
	return d, errors.Join(f.checkFullyRead(), checkEntryName(d.parentID, d.name))
}

func parseSymlinkFrame(p []byte) (l symlinkFrame, err error) {
	f := fieldReader{unread: p}
	l.parentID, l.mtime = f.u32(), f.i64()
	l.name = string(f.take(f.u16()))
	l.target = string(f.rest())
	if err := errors.Join(f.checkFullyRead(), checkEntryName(l.parentID, l.name)); err != nil {
		return l, err
	}
	if l.target == "" || len(l.target) > maxLinkTarget || strings.ContainsRune(l.target, 0) {
		return l, malformedf("invalid symbolic link target %q", l.target)
	}
	return l, nil
}

func parseSmallFileFrame(p []byte) (s smallFileFrame, err error) {
	f := fieldReader{unread: p}
	s.parentID, s.mode, s.mtime, s.checksum = f.u32(), f.u32()&0o777, f.i64(), f.hash()
	s.name = string(f.take(f.u16()))
	s.content = f.rest()
	if err := errors.Join(f.checkFullyRead(), checkEntryName(s.parentID, s.name)); err != nil {
		return s, err
	}
	if len(s.content) > MaxSmall {
		return s, malformedf("small file of %d bytes is too long", len(s.content))
	}
	return s, nil
}

func parseLargeFileFrame(p []byte) (l largeFileFrame, err error) {
	f := fieldReader{unread: p}
	l = largeFileFrame{id: f.u32(), parentID: f.u32(), mode: f.u32() & 0o777, mtime: f.i64(),
		size: f.nonNegativeI64(), sparse: f.u8() != 0, name: string(f.rest())}
	if l.size > maxSize {
		return l, malformedf("file of %d bytes is too long", l.size)
	}
	return l, errors.Join(f.checkFullyRead(), checkEntryName(l.parentID, l.name))
}

// parseBlockRange reads the payload of Ask, Keep or Hole. The caller checks the range.
func parseBlockRange(t FrameType, p []byte) (id uint32, first, count int64, err error) {
	f := fieldReader{unread: p}
	id, first = f.u32(), f.nonNegativeI64()
	if t != Ask {
		count = f.nonNegativeI64()
	}
	return id, first, count, f.checkFullyRead()
}

func parseID(p []byte) (uint32, error) {
	f := fieldReader{unread: p}
	id := f.u32()
	return id, f.checkFullyRead()
}

// checkEntryName returns an error if name is not a plain file name, for example because it contains a
// slash. The top-level entry (in directory 0) must have an empty name.
func checkEntryName(dir uint32, name string) error {
	switch {
	case dir == 0 && name == "":
		return nil
	case dir == 0:
		return malformedf("the sender named the destination %q, but only the receiver may choose that name", name)
	case name == "" || name == "." || name == ".." || len(name) > maxName || strings.ContainsAny(name, "/\x00"):
		return malformedf("%q is not a file name", name)
	}
	return nil
}
