package agentclient

import (
	"bytes"
	"compress/flate"
	"errors"
	"testing"

	"fleet.example/fleet/core/protocol/wire/frame"
)

func deflated(text []byte) []byte {
	var out bytes.Buffer
	w, _ := flate.NewWriter(&out, flate.BestSpeed)
	w.Write(text)
	w.Close()
	return out.Bytes()
}

func TestTranscriptIsInflatedUpToItsLimit(t *testing.T) {
	longest := make([]byte, frame.MaxTranscript)
	for _, c := range []struct {
		name       string
		pieces     []byte
		isDeflated bool
		want       []byte // nil for an error
	}{
		{"from an older session host", []byte("text"), false, []byte("text")},
		{"at the limit", deflated(longest), true, longest},
		{"past the limit", deflated(append(longest, 0)), true, nil},
		{"truncated", deflated(longest)[:100], true, nil},
	} {
		got, err := inflateTranscript(c.pieces, frame.SkippedOutput{TranscriptDeflated: c.isDeflated})
		if !bytes.Equal(got, c.want) || errors.Is(err, frame.ErrMalformed) != (c.want == nil) {
			t.Errorf("%s: got %d bytes and the error %v, want %d", c.name, len(got), err, len(c.want))
		}
	}
}

func FuzzWholeTranscript(f *testing.F) {
	f.Add(deflated([]byte("text")))
	f.Add([]byte{0xff})
	f.Fuzz(func(t *testing.T, pieces []byte) {
		if text, _ := inflateTranscript(pieces, frame.SkippedOutput{TranscriptDeflated: true}); len(text) > frame.MaxTranscript {
			t.Errorf("got %d bytes", len(text))
		}
	})
}
