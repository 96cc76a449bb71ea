// Package compress compresses one direction of a stream while its link is slow. The stream is a sequence of segments, and
// the writer decides for each of them. The compressed ones form a single stream of the codec, which is flushed after each
// segment, so the reader must decompress all of them, in order.
//
// The package knows no codec, so that each program links only its own, and nothing about how a protocol marks its segments.
package compress

import (
	"bytes"
	"io"
	"math"
	"time"
)

const (
	// Threshold is how many bytes a stream carries before it starts the codec, so that short streams do not pay for one.
	Threshold = 16 << 10
	// minSegment is the shortest segment that is worth compressing, in bytes.
	minSegment = 256
)

// Codec is the writer of a compression format.
type Codec interface {
	io.Writer
	Flush() error
}

// Encoder compresses segments. It is not safe for concurrent use.
type Encoder struct {
	newCodec     func(io.Writer) (Codec, error)
	codec        Codec // nil until the first Compress
	output       bytes.Buffer
	gauge        linkGauge
	writtenBytes int64
}

// NewEncoder starts no codec yet.
func NewEncoder(newCodec func(io.Writer) (Codec, error)) *Encoder {
	return &Encoder{newCodec: newCodec}
}

// Pays reports whether p should be compressed.
func (e *Encoder) Pays(p []byte) bool {
	if len(p) < minSegment || e.writtenBytes+int64(len(p)) < Threshold {
		return false
	}
	return e.gauge.favorsCompression(time.Now()) && !looksRandom(p)
}

// Compress returns a segment that is valid until the next call. After an error, the stream must end.
func (e *Encoder) Compress(plain []byte) (_ []byte, err error) {
	began := time.Now()
	if e.codec == nil {
		if e.codec, err = e.newCodec(&e.output); err != nil {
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
