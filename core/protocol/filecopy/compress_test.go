package filecopy

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"testing"
)

// repeatCodec compresses a segment to its first byte.
type repeatCodec struct{}

func (repeatCodec) Compress(plain []byte) ([]byte, error) { return plain[:1], nil }
func (repeatCodec) Decompress(compressed []byte, size int) ([]byte, error) {
	return bytes.Repeat(compressed[:1], size), nil
}
func (repeatCodec) Close() {}

func readSegments(stream []byte) *segmentReader {
	start := func() (Codec, error) { return repeatCodec{}, nil }
	return &segmentReader{conn: bufio.NewReader(bytes.NewReader(stream)), codec: lazyCodec{newCodec: start}}
}

func TestSegmentsStartCodecOnlyWhenUseful(t *testing.T) {
	random := make([]byte, 1<<20)
	rand.Read(random)
	for name, c := range map[string]struct {
		content            []byte
		startErr           error
		starts, compressed bool
	}{
		"short":        {content: make([]byte, compressThreshold-1)},
		"random":       {content: random},
		"compressible": {content: make([]byte, 3*MaxSegment+1), starts: true, compressed: true},
		"broken codec": {content: make([]byte, 3*MaxSegment), startErr: errors.New("no memory"), starts: true},
	} {
		var stream bytes.Buffer
		started := false
		w := &segmentWriter{conn: &stream, gauge: new(linkGauge)}
		w.codec.newCodec = func() (Codec, error) {
			started = true
			return repeatCodec{}, c.startErr
		}

		if _, err := w.Write(c.content); err != nil {
			t.Fatal(err)
		}
		if started != c.starts || (stream.Len() < len(c.content)) != c.compressed {
			t.Errorf("%s: started %t, wrote %d bytes", name, started, stream.Len())
		}
		if got, err := io.ReadAll(readSegments(stream.Bytes())); err != nil || !bytes.Equal(got, c.content) {
			t.Errorf("%s: read %d bytes: %v", name, len(got), err)
		}
	}
}

func FuzzSegments(f *testing.F) {
	for _, sizes := range [][2]uint32{{0, 0}, {1, 0}, {1 << 31, 0}, {MaxSegment, 1}, {MaxSegment + 1, 1}, {1, MaxCompressedSegment + 1}} {
		f.Add(append(appendU32(appendU32(nil, sizes[0]), sizes[1]), 'x'))
	}

	f.Fuzz(func(t *testing.T, stream []byte) {
		n, err := io.Copy(io.Discard, readSegments(stream))
		if n > int64(len(stream)/segmentHeaderLen)*MaxSegment {
			t.Errorf("%d bytes expand to %d", len(stream), n)
		}
		if err != nil && err != io.ErrUnexpectedEOF && !errors.Is(err, ErrMalformed) {
			t.Errorf("io.Copy: got %v, want no error, io.ErrUnexpectedEOF or ErrMalformed", err)
		}
	})
}
