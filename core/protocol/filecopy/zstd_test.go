package filecopy

import (
	"bytes"
	"crypto/rand"
	"testing"
)

func TestEachSegmentDecompressesOnArrival(t *testing.T) {
	sender := newZstdEncoder()
	var receiver zstdDecoder

	for _, size := range []int{1, 300, 128 << 10, 128<<10 + 1, maxSegment, 7, maxSegment, maxSegment} {
		random := make([]byte, size)
		rand.Read(random)
		for _, plain := range [][]byte{random, make([]byte, size), random} {
			compressed, err := sender.Compress(plain)
			if err != nil || len(compressed) > maxCompressedSegment {
				t.Fatalf("%d bytes became %d: %v", size, len(compressed), err)
			}
			if got, err := receiver.decompress(compressed, size); err != nil || !bytes.Equal(got, plain) {
				t.Fatalf("%d bytes: %v", size, err)
			}
		}
	}
}

func FuzzDecompress(f *testing.F) {
	valid, _ := newZstdEncoder().Compress(make([]byte, 1000))
	f.Add(valid, uint16(1000))
	f.Add(valid, uint16(1001))
	f.Add(valid[:len(valid)-1], uint16(1000))
	f.Add([]byte("\x28\xb5\x2f\xfd\x00\xa8\x09\x00\x00x"), uint16(1)) // asks for a window of 2 GiB

	f.Fuzz(func(t *testing.T, compressed []byte, size uint16) {
		plain, err := new(zstdDecoder).decompress(compressed, int(size))
		if err == nil && len(plain) != int(size) {
			t.Errorf("got %d bytes, want %d: %v", len(plain), size, err)
		}
	})
}
