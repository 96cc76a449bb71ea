package packed

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	mrand "math/rand/v2"
	"slices"
	"testing"

	"fleet.example/fleet/core/protocol/wire/frame"
)

func repeatedFrames(t frame.Type, data []byte, count int) (frames []byte) {
	for i := range count {
		frames = frame.AppendData(frames, t, int64(i*len(data)), data)
	}
	return frames
}

func unpackAll(stream []byte) (frames []byte, _ error) {
	r := frame.NewReader(bytes.NewReader(stream))
	Accept(r)
	for {
		t, p, err := r.Next()
		if err != nil {
			return frames, err
		}
		frames = frame.Append(frames, t, p)
	}
}

func TestOnlyLargeDataFramesArePacked(t *testing.T) {
	random := make([]byte, frame.MaxData)
	rand.Read(random)
	text := bytes.Repeat([]byte("a line of a log\n"), frame.MaxData/16)

	for _, c := range []struct {
		name    string
		frames  []byte
		shrinks bool
	}{
		{"output", repeatedFrames(frame.Stdout, text, 3), true},
		{"input between control frames", slices.Concat(frame.AppendOffset(nil, frame.Ack, 1), repeatedFrames(frame.Stdin, text, 1), frame.Append(nil, frame.Ping, nil)), true},
		{"random", repeatedFrames(frame.Stdout, random, 3), false},
		{"many small frames", repeatedFrames(frame.Stdout, text[:MinFrame-frame.DataHeadroom-1], 30), false},
		{"transcript", frame.Append(nil, frame.Transcript, text), false},
	} {
		t.Run(c.name, func(t *testing.T) {
			var stream bytes.Buffer
			packer := NewWriter()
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

func TestFramesOfAnySizeShareTheirHistory(t *testing.T) {
	random := mrand.New(mrand.NewPCG(1, 1))
	var stream bytes.Buffer
	var want []byte
	writer := NewWriter()

	for range 200 {
		var text []byte
		for size := 1 + random.IntN(frame.MaxData-20); len(text) < size; {
			text = fmt.Appendf(text, "request %d\n", random.IntN(5000))
		}
		one := frame.AppendData(nil, frame.Stdout, 0, text)
		want = append(want, one...)
		if err := writer.Write(&stream, one, 0); err != nil {
			t.Fatal(err)
		}
	}

	if got, err := unpackAll(stream.Bytes()); err != io.EOF || !bytes.Equal(got, want) || stream.Len() > len(want)/2 {
		t.Errorf("got %d of %d bytes from %d, %v", len(got), len(want), stream.Len(), err)
	}
}

func FuzzPacked(f *testing.F) {
	var valid bytes.Buffer
	NewWriter().Write(&valid, repeatedFrames(frame.Stdout, make([]byte, frame.MaxData), 1), 0)
	f.Add(valid.Bytes()[frame.HeaderLen:])
	f.Add([]byte{0, 0, 0})
	f.Add([]byte{0, 0, 0, 0})
	f.Add(slices.Concat([]byte{255, 255, 255, 255}, valid.Bytes()[frame.HeaderLen+4:]))

	f.Fuzz(func(t *testing.T, payload []byte) {
		got, err := unpackAll(frame.Append(nil, frame.Packed, payload))
		if len(got) > frame.DataHeadroom+frame.MaxData || (err != io.EOF && !errors.Is(err, frame.ErrMalformed)) {
			t.Errorf("got %d bytes, %v", len(got), err)
		}
	})
}
