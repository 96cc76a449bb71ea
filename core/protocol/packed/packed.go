// Package packed compresses the large data frames of a session's stream (see frame.Packed). It uses DEFLATE (RFC 1951),
// because Zstandard would make the session host a fifth larger. It knows nothing about sessions.
package packed

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"time"

	"github.com/klauspost/compress/flate"

	"fleet.example/fleet/core/protocol/compress"
	"fleet.example/fleet/core/protocol/wire/frame"
)

// MinFrame is the shortest frame that is packed. The size of a compressed short message says too much about its content.
const MinFrame = 4 << 10

// maxCountedPause limits how much of a pause between two writes counts as a slow link.
const maxCountedPause = time.Second

// Writer writes frames, and compresses them while that pays. It is not safe for concurrent use.
type Writer struct {
	encoder     *compress.Encoder
	buf         []byte
	lastWriteAt time.Time
}

// NewWriter starts no codec yet.
func NewWriter() *Writer {
	const level = 5 // the higher ones are much slower
	return &Writer{encoder: compress.NewEncoder(func(w io.Writer) (compress.Codec, error) { return flate.NewWriter(w, level) })}
}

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
func Accept(r *frame.Reader) { r.Unpack = new(decoder).unpack }

// historySize is how far back DEFLATE can refer.
const historySize = 32 << 10

// decoder restarts its codec for each segment, so that the codec never waits for the next one.
type decoder struct {
	codec  io.Reader // nil until the first segment
	input  bytes.Reader
	output []byte // the history, followed by the last frame
}

func (d *decoder) unpack(p []byte) (frame.Type, []byte, error) {
	if len(p) < 4 || binary.BigEndian.Uint32(p) > frame.DataHeadroom+frame.MaxData {
		return 0, nil, frame.ErrMalformed
	}

	d.input.Reset(p[4:])
	if d.codec == nil {
		d.codec = flate.NewReader(&d.input)
	}
	history := append(d.output[:0], d.output[max(0, len(d.output)-historySize):]...)
	d.codec.(flate.Resetter).Reset(&d.input, history)

	d.output = append(history, make([]byte, binary.BigEndian.Uint32(p))...)
	one := d.output[len(history):]
	if _, err := io.ReadFull(d.codec, one); err != nil || !isPackable(one) {
		return 0, nil, fmt.Errorf("%w: cannot unpack a frame", frame.ErrMalformed)
	}
	return frame.Type(one[0]), one[frame.HeaderLen:], nil
}
