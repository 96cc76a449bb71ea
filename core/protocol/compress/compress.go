// Package compress compresses one direction of a stream while its link is slow. The stream is a sequence of segments, and
// the writer decides for each of them. The compressed ones form a single Zstandard frame (RFC 8878), which is flushed after
// each segment, so the reader must decompress all of them, in order.
//
// The package knows nothing about how a protocol marks its segments.
package compress

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/klauspost/compress/zstd"
)

const (
	// MaxSegment is the largest plain size of a compressed segment, in bytes.
	MaxSegment = 256 << 10
	// MaxCompressedSegment leaves room for the overhead on incompressible data.
	MaxCompressedSegment = MaxSegment + 4<<10
	// Threshold is how many bytes a stream carries before it starts the codec, so that short streams do not pay for one.
	Threshold = 16 << 10
	// minSegment is the shortest segment that is worth compressing, in bytes.
	minSegment = 256
	// windowSize limits the memory that the other side can make a Decoder use.
	windowSize = 1 << 20
)

// Encoder compresses segments. The zero value is ready. It is not safe for concurrent use.
type Encoder struct {
	// Fastest compresses less, but about twice as fast and with less memory.
	Fastest bool

	gauge        linkGauge
	writtenBytes int64
	codec        *zstd.Encoder // nil until the first Compress
	output       bytes.Buffer
}

// Pays reports whether p should be compressed.
func (e *Encoder) Pays(p []byte) bool {
	if len(p) < minSegment || e.writtenBytes+int64(len(p)) < Threshold {
		return false
	}
	return e.gauge.favorsCompression(time.Now()) && !looksRandom(p)
}

// Compress compresses at most MaxSegment bytes. The result is valid until the next call. After an error, the stream must end.
func (e *Encoder) Compress(plain []byte) (_ []byte, err error) {
	began := time.Now()
	if e.codec == nil {
		level := zstd.SpeedDefault
		if e.Fastest {
			level = zstd.SpeedFastest
		}
		e.codec, err = zstd.NewWriter(&e.output, zstd.WithEncoderLevel(level), zstd.WithWindowSize(windowSize),
			zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(false)) // SSH protects the bytes
		if err != nil {
			return nil, err
		}
	}

	e.output.Reset()
	if _, err := e.codec.Write(plain); err != nil {
		return nil, err
	}
	err = e.codec.Flush()

	e.gauge.recordCompression(len(plain), e.output.Len(), time.Since(began))
	return e.output.Bytes(), err
}

// RecordWrite records a write to the link that has just ended, whether or not its bytes were compressed.
func (e *Encoder) RecordWrite(bytes int, began time.Time) {
	e.writtenBytes += int64(bytes)
	e.gauge.recordWrite(int64(bytes), time.Since(began), time.Now())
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

// Decoder reverses an Encoder. The zero value is ready. It is not safe for concurrent use.
type Decoder struct {
	codec  *zstd.Decoder // nil until the first Decompress
	input  bytes.Reader
	output []byte
}

// Decompress returns exactly size bytes, or an error. The result is valid until the next call.
func (d *Decoder) Decompress(compressed []byte, size int) (_ []byte, err error) {
	if size < 0 || size > MaxSegment {
		return nil, errors.New("compressed segment is too long")
	}

	d.input.Reset(compressed)
	if d.codec == nil { // without concurrency, the codec does not read ahead, and has no goroutine to end
		d.codec, err = zstd.NewReader(&d.input,
			zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(windowSize), zstd.WithDecoderMaxMemory(windowSize))
		if err != nil {
			return nil, err
		}
		d.output = make([]byte, MaxSegment)
	}

	if _, err := io.ReadFull(d.codec, d.output[:size]); err != nil {
		return nil, fmt.Errorf("cannot decompress a segment: %v", err)
	}
	if d.input.Len() > 0 {
		return nil, errors.New("segment is longer than its stated size")
	}

	return d.output[:size], nil
}
