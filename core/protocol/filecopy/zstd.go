package filecopy

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/zstd"

	"fleet.example/fleet/core/protocol/compress"
)

const (
	// maxSegment is the largest plain size of a compressed segment, in bytes.
	maxSegment = 256 << 10
	// maxCompressedSegment leaves room for the overhead on incompressible data.
	maxCompressedSegment = maxSegment + 4<<10
	// zstdWindowSize limits the memory that the other side can make a decoder use.
	zstdWindowSize = 1 << 20
)

// newZstdEncoder treats all segments as one Zstandard frame (RFC 8878).
func newZstdEncoder() *compress.Encoder {
	return compress.NewEncoder(func(w io.Writer) (compress.Codec, error) { // frames have their own checksums
		return zstd.NewWriter(w, zstd.WithWindowSize(zstdWindowSize), zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(false))
	})
}

// zstdDecoder reverses newZstdEncoder. The zero value is ready. It is not safe for concurrent use.
type zstdDecoder struct {
	codec  *zstd.Decoder // nil until the first segment
	input  bytes.Reader
	output []byte
}

// decompress returns exactly size bytes, or an error. The result is valid until the next call.
func (d *zstdDecoder) decompress(compressed []byte, size int) (_ []byte, err error) {
	if size < 0 || size > maxSegment {
		return nil, errors.New("compressed segment is too long")
	}

	d.input.Reset(compressed)
	if d.codec == nil { // without concurrency, the codec does not read ahead, and has no goroutine to end
		d.codec, err = zstd.NewReader(&d.input,
			zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(zstdWindowSize), zstd.WithDecoderMaxMemory(zstdWindowSize))
		if err != nil {
			return nil, err
		}
		d.output = make([]byte, maxSegment)
	}

	if _, err := io.ReadFull(d.codec, d.output[:size]); err != nil {
		return nil, fmt.Errorf("cannot decompress a segment: %v", err)
	}
	if d.input.Len() > 0 {
		return nil, errors.New("segment is longer than its stated size")
	}

	return d.output[:size], nil
}
