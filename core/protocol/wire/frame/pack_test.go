package frame

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"slices"
	"testing"
)

func repeatedFrames(t Type, data []byte, count int) (frames []byte) {
	for i := range count {
		frames = AppendData(frames, t, int64(i*len(data)), data)
	}
	return frames
}

func unpackAll(stream []byte) (frames []byte, _ error) {
	r := NewReader(bytes.NewReader(stream))
	r.AcceptPacked()
	for {
		t, p, err := r.Next()
		if err != nil {
			return frames, err
		}
		frames = Append(frames, t, p)
	}
}

func TestOnlyLargeDataFramesArePacked(t *testing.T) {
	random := make([]byte, MaxData)
	rand.Read(random)
	text := bytes.Repeat([]byte("a line of a log\n"), MaxData/16)

	for _, c := range []struct {
		name    string
		frames  []byte
		shrinks bool
	}{
		{"output", repeatedFrames(Stdout, text, 3), true},
		{"input between control frames", slices.Concat(AppendOffset(nil, Ack, 1), repeatedFrames(Stdin, text, 1), Append(nil, Ping, nil)), true},
		{"random", repeatedFrames(Stdout, random, 3), false},
		{"many small frames", repeatedFrames(Stdout, text[:MinPacked-DataHeadroom-1], 30), false},
		{"transcript", Append(nil, Transcript, text), false},
	} {
		t.Run(c.name, func(t *testing.T) {
			var stream bytes.Buffer
			packer := NewPacker()
			if err := errors.Join(packer.Write(&stream, c.frames, 0), packer.Write(&stream, c.frames, 0)); err != nil {
				t.Fatal(err)
			}

			want := slices.Concat(c.frames, c.frames)
			if (c.shrinks && stream.Len() > len(want)/10) || (!c.shrinks && !bytes.Equal(stream.Bytes(), want)) {
				t.Errorf("%d bytes became %d", len(want), stream.Len())
			}
			if got, err := unpackAll(stream.Bytes()); err != io.EOF || !bytes.Equal(got, want) {
				t.Errorf("got %d of %d bytes, %v", len(got), len(want), err)
			}
		})
	}
}

func FuzzPacked(f *testing.F) {
	var valid bytes.Buffer
	NewPacker().Write(&valid, repeatedFrames(Stdout, make([]byte, MaxData), 1), 0)
	f.Add(valid.Bytes()[headerLen:])
	f.Add([]byte{0, 0, 0})
	f.Add([]byte{0, 0, 0, 0})
	f.Add(slices.Concat([]byte{255, 255, 255, 255}, valid.Bytes()[headerLen+4:]))

	f.Fuzz(func(t *testing.T, payload []byte) {
		got, err := unpackAll(Append(nil, Packed, payload))
		if len(got) > DataHeadroom+MaxData || (err != io.EOF && !errors.Is(err, ErrMalformed)) {
			t.Errorf("got %d bytes, %v", len(got), err)
		}
	})
}
