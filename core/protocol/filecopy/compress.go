package filecopy

import (
	"bufio"
	"encoding/binary"
	"io"
	"math"
	"net"
	"sync"
	"time"
)

// If both sides agree on compression, each direction is a sequence of segments that carry the bytes of the frames:
//
//	u32 plain size, u32 compressed size, content
//
// A compressed size of 0 means that the content is not compressed. The compressed segments of one direction form a single
// stream of the Codec. The writer decides for each segment, so the reader needs no notice when the writer changes its mind.

const (
	segmentHeaderLen = 8
	// MaxSegment is the largest plain size of a compressed segment, in bytes.
	MaxSegment = 256 << 10
	// MaxCompressedSegment leaves room for a codec's overhead on incompressible data.
	MaxCompressedSegment = MaxSegment + 4<<10
	// compressThreshold is how many bytes a copy sends before it starts a codec, so that short copies do not pay for one.
	compressThreshold = 16 << 10
	// minCompressibleWrite is the shortest write that is worth compressing, in bytes.
	minCompressibleWrite = 256
)

// A Codec compresses or decompresses one stream, segment by segment. A result is valid until the next call.
type Codec interface {
	// Compress returns everything that Decompress needs to restore this segment.
	Compress(plain []byte) ([]byte, error)
	// Decompress returns exactly size bytes, or an error.
	Decompress(compressed []byte, size int) ([]byte, error)
	Close()
}

// CodecFactory starts a Codec. A copy calls it for each direction, when it first needs one.
type CodecFactory func() (Codec, error)

// compression is shared by the lanes of a copy. It is nil if the copy does not use segments.
type compression struct {
	newCodec CodecFactory
	gauge    linkGauge
}

func newCompression(newCodec CodecFactory) *compression {
	if newCodec == nil {
		return nil
	}
	return &compression{newCodec: newCodec}
}

// lazyCodec starts its codec on first use. close may be called while another goroutine is using it.
type lazyCodec struct {
	newCodec CodecFactory

	mu     sync.Mutex
	codec  Codec
	closed bool
}

func (c *lazyCodec) withCodec(call func(Codec) ([]byte, error)) ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.closed {
		return nil, io.ErrClosedPipe
	}

	if c.codec == nil {
		codec, err := c.newCodec()
		if err != nil {
			return nil, err
		}
		c.codec = codec
	}

	return call(c.codec)
}

func (c *lazyCodec) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.codec != nil && !c.closed {
		c.codec.Close()
	}
	c.closed = true
}

// segmentWriter writes segments. It is not safe for concurrent use.
type segmentWriter struct {
	conn  io.Writer
	gauge *linkGauge
	codec lazyCodec

	totalPlainBytes int64 // plain bytes so far
	codecFailed     bool  // the codec failed, so the rest is sent uncompressed
	buf             []byte
}

func (w *segmentWriter) Write(p []byte) (int, error) {
	w.totalPlainBytes += int64(len(p))
	compresses := w.shouldCompress(p)
	for rest := p; len(rest) > 0; {
		plain := rest
		var compressed []byte
		if compresses && !w.codecFailed {
			plain = rest[:min(len(rest), MaxSegment)]
			compressed = w.compress(plain)
		}
		if err := w.writeSegment(plain, compressed); err != nil {
			return len(p) - len(rest), err
		}
		rest = rest[len(plain):]
	}

	return len(p), nil
}

func (w *segmentWriter) shouldCompress(p []byte) bool {
	if len(p) < minCompressibleWrite || w.totalPlainBytes < compressThreshold {
		return false
	}
	return w.gauge.favorsCompression(time.Now()) && !looksRandom(p)
}

// compress returns nil if the codec fails.
func (w *segmentWriter) compress(plain []byte) []byte {
	began := time.Now()
	compressed, err := w.codec.withCodec(func(c Codec) ([]byte, error) { return c.Compress(plain) })
	if err != nil {
		w.codecFailed = true
		return nil
	}
	w.gauge.recordCompression(len(plain), len(compressed), time.Since(began))
	return compressed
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
	w.gauge.recordWrite(n, time.Since(began), time.Now())
	return err
}

// looksRandom estimates the entropy of p from samples, to keep compressed and encrypted files away from the codec.
func looksRandom(p []byte) bool {
	const samples, sampleSize, randomBitsPerByte = 16, 256, 7.7
	var counts [256]int
	total := 0
	for at := 0; at < len(p); at += max(sampleSize, len(p)/samples) {
		for _, b := range p[at:min(at+sampleSize, len(p))] {
			counts[b]++
			total++
		}
	}

	bits := 0.0
	for _, count := range counts {
		if count > 0 {
			share := float64(count) / float64(total)
			bits -= share * math.Log2(share)
		}
	}

	return bits > randomBitsPerByte
}

// segmentReader reverses segmentWriter. It is not safe for concurrent use.
type segmentReader struct {
	conn  *bufio.Reader
	codec lazyCodec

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
	case size > MaxSegment || compressedSize > MaxCompressedSegment:
		return malformedf("compressed segment is too long")
	}

	if r.compressedBuf == nil {
		r.compressedBuf = make([]byte, MaxCompressedSegment)
	}

	compressed := r.compressedBuf[:compressedSize]
	if _, err := io.ReadFull(r.conn, compressed); err != nil {
		return err
	}

	var err error
	r.unreadDecompressed, err = r.codec.withCodec(func(c Codec) ([]byte, error) { return c.Decompress(compressed, int(size)) })
	return err
}
