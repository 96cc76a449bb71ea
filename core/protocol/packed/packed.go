// Package packed compresses the large data frames of a session's stream (see frame.Packed). It knows nothing about sessions.
package packed

import (
	"encoding/binary"
	"fmt"
	"io"
	"time"

	"fleet.example/fleet/core/protocol/compress"
	"fleet.example/fleet/core/protocol/wire/frame"
)

// MinFrame is the shortest frame that is packed. The size of a compressed short message says too much about its content.
const MinFrame = 4 << 10

// maxCountedPause limits how much of a pause between two writes counts as a slow link.
const maxCountedPause = time.Second

// Writer writes frames, and compresses them while that pays. It is not safe for concurrent use.
type Writer struct {
	encoder     compress.Encoder
	buf         []byte
	lastWriteAt time.Time
}

// NewWriter starts no codec yet.
func NewWriter() *Writer { return &Writer{encoder: compress.Encoder{Fastest: true}} }

// Write writes b, whose whole frames begin at the offset `first`. A nil Writer compresses nothing.
func (k *Writer) Write(w io.Writer, b []byte, first int) error {
	if k == nil || len(b) < MinFrame {
		_, err := w.Write(b)
		return err
	}

	// A slow link also shows as a wait for acknowledgements, during which no write blocks.
	pause := min(time.Since(k.lastWriteAt), maxCountedPause)
	if k.encoder.Pays(b) {
		if err := k.pack(b[:first], b[first:]); err != nil {
			return err
		}
		b = k.buf
	}

	began := time.Now()
	n, err := w.Write(b)
	k.encoder.RecordWrite(n, began.Add(-pause))
	k.lastWriteAt = time.Now()
	return err
}

func (k *Writer) pack(prefix, frames []byte) error {
	k.buf = append(k.buf[:0], prefix...)
	for len(frames) > 0 {
		one := frames[:frame.HeaderLen+binary.BigEndian.Uint32(frames[1:])]
		frames = frames[len(one):]
		if !isPackable(one) {
			k.buf = append(k.buf, one...)
			continue
		}

		packed, err := k.encoder.Compress(one)
		if err != nil {
			return err
		}
		k.buf = binary.BigEndian.AppendUint32(append(k.buf, byte(frame.Packed)), uint32(4+len(packed)))
		k.buf = append(binary.BigEndian.AppendUint32(k.buf, uint32(len(one))), packed...)
	}
	return nil
}

func isPackable(one []byte) bool {
	if len(one) < MinFrame || len(one) > frame.DataHeadroom+frame.MaxData {
		return false
	}
	t := frame.Type(one[0])
	return t == frame.Stdin || t == frame.Stdout || t == frame.Stderr
}

// Accept makes a reader return the content of packed frames.
func Accept(r *frame.Reader) {
	var decoder compress.Decoder
	r.Unpack = func(p []byte) (frame.Type, []byte, error) { return unpack(&decoder, p) }
}

func unpack(decoder *compress.Decoder, p []byte) (frame.Type, []byte, error) {
	if len(p) < 4 {
		return 0, nil, frame.ErrMalformed
	}
	one, err := decoder.Decompress(p[4:], int(binary.BigEndian.Uint32(p)))
	if err != nil {
		return 0, nil, fmt.Errorf("%w: %v", frame.ErrMalformed, err)
	}
	if !isPackable(one) {
		return 0, nil, frame.ErrMalformed
	}
	return frame.Type(one[0]), one[frame.HeaderLen:], nil
}
