package filecopy

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"testing"

	"fleet.example/fleet/core/protocol/compress"
)

func readSegments(stream []byte) *segmentReader {
	return &segmentReader{conn: bufio.NewReader(bytes.NewReader(stream))}
}

func TestSegmentsAreCompressedOnlyWhenUseful(t *testing.T) {
	random := make([]byte, 1<<20)
	rand.Read(random)
	for name, c := range map[string]struct {
		content    []byte
		compressed bool
	}{
		"short":        {content: make([]byte, compress.Threshold-1)},
		"random":       {content: random},
		"compressible": {content: make([]byte, 3*maxSegment+1), compressed: true},
	} {
		var stream bytes.Buffer
		w := &segmentWriter{conn: &stream, encoder: newZstdEncoder()}
		if _, err := w.Write(c.content); err != nil {
			t.Fatal(err)
		}
		if (stream.Len() < len(c.content)) != c.compressed {
			t.Errorf("%s: wrote %d bytes", name, stream.Len())
		}
		if got, err := io.ReadAll(readSegments(stream.Bytes())); err != nil || !bytes.Equal(got, c.content) {
			t.Errorf("%s: read %d bytes: %v", name, len(got), err)
		}
	}
}

func FuzzSegments(f *testing.F) {
	for _, sizes := range [][2]uint32{{0, 0}, {1, 0}, {1 << 31, 0}, {maxSegment, 1}, {maxSegment + 1, 1}, {1, maxCompressedSegment + 1}} {
		f.Add(append(appendU32(appendU32(nil, sizes[0]), sizes[1]), 'x'))
	}

	f.Fuzz(func(t *testing.T, stream []byte) {
		n, err := io.Copy(io.Discard, readSegments(stream))
		if n > int64(len(stream)/segmentHeaderLen)*maxSegment {
			t.Errorf("%d bytes expand to %d", len(stream), n)
		}
		if err != nil && err != io.ErrUnexpectedEOF && !errors.Is(err, ErrMalformed) {
			t.Errorf("io.Copy: got %v, want no error, io.ErrUnexpectedEOF or ErrMalformed", err)
		}
	})
}
