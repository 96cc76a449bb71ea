package filecopy

import (
	"bufio"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/compress"
)

// If both sides agree on compression, each direction is a sequence of segments that carry the bytes of the frames:
//
//	u32 plain size, u32 compressed size, content
//
// A compressed size of 0 means that the content is not compressed. Package compress and zstd.go describe the others.

const segmentHeaderLen = 8

// segmentWriter writes segments. It is not safe for concurrent use.
type segmentWriter struct {
	conn    io.Writer
	encoder *compress.Encoder
	buf     []byte
}

func (w *segmentWriter) Write(p []byte) (n int, err error) {
	if !w.encoder.Pays(p) {
		if err := w.writeSegment(p, nil); err != nil {
			return 0, err
		}
		return len(p), nil
	}

	for plain := range slices.Chunk(p, maxSegment) {
		compressed, err := w.encoder.Compress(plain)
		if err != nil {
			return n, err
		}
		if err := w.writeSegment(plain, compressed); err != nil {
			return n, err
		}
		n += len(plain)
	}

	return n, nil
}

func (w *segmentWriter) writeSegment(plain, compressed []byte) error {
	content := plain
	if len(compressed) > 0 {
		content = compressed
	}

	w.buf = appendU32(appendU32(w.buf[:0], uint32(len(plain))), uint32(len(compressed)))
	if len(content) <= 2*gatherSize { // copying a short segment is cheaper than a second write
		w.buf = append(w.buf, content...)
		content = nil
	}

	parts := net.Buffers{w.buf}
	if content != nil {
		parts = append(parts, content)
	}

	began := time.Now()
	n, err := parts.WriteTo(w.conn)
	w.encoder.RecordWrite(int(n), began)
	return err
}

// segmentReader reverses segmentWriter. It is not safe for concurrent use.
type segmentReader struct {
	conn    *bufio.Reader
	decoder zstdDecoder

	uncompressedLeft   int64  // unread bytes of an uncompressed segment
	unreadDecompressed []byte // unread bytes of a compressed segment
	compressedBuf      []byte
}

func (r *segmentReader) Read(p []byte) (int, error) {
	if r.uncompressedLeft == 0 && len(r.unreadDecompressed) == 0 {
		if err := r.nextSegment(); err != nil {
			return 0, err
		}
	}

	if len(r.unreadDecompressed) > 0 {
		n := copy(p, r.unreadDecompressed)
		r.unreadDecompressed = r.unreadDecompressed[n:]
		return n, nil
	}

	n, err := r.conn.Read(p[:min(int64(len(p)), r.uncompressedLeft)])
	r.uncompressedLeft -= int64(n)
	return n, err
}

func (r *segmentReader) nextSegment() error {
	var header [segmentHeaderLen]byte
	if _, err := io.ReadFull(r.conn, header[:]); err != nil {
		return err
	}

	size, compressedSize := binary.BigEndian.Uint32(header[:]), binary.BigEndian.Uint32(header[4:])
	switch {
	case size == 0:
		return malformedf("empty segment")
	case compressedSize == 0:
		r.uncompressedLeft = int64(size)
		return nil
	case compressedSize > maxCompressedSegment:
		return malformedf("compressed segment is too long")
	}

	if r.compressedBuf == nil {
		r.compressedBuf = make([]byte, maxCompressedSegment)
	}

	compressed := r.compressedBuf[:compressedSize]
	if _, err := io.ReadFull(r.conn, compressed); err != nil {
		return err
	}

	var err error
	if r.unreadDecompressed, err = r.decoder.decompress(compressed, int(size)); err != nil {
		return malformedf("%v", err)
	}
	return nil
}
