package frame

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
)

func TestBridgeReaderReadsEveryVersion(t *testing.T) { // R60
	data := string(Append(nil, Bridged, []byte("HTTP")))
	halfClose := string(Append(nil, Bridged, nil))
	for _, c := range []struct {
		name, output, want string
		halfClosed         bool
		err                error
	}{
		{name: "an older bridge", output: "HTTP" + halfClose, want: "HTTP" + halfClose},
		{name: "no output"},
		{name: "half-close", output: data + halfClose, want: "HTTP", halfClosed: true},
		{name: "a wrapper prints after the half-close", output: data + halfClose + "goodbye\n", want: "HTTP", halfClosed: true},
		{name: "the bridge is killed", output: data, want: "HTTP"},
		{name: "the bridge is killed within a frame", output: data + data[:7], want: "HTTP", err: io.ErrUnexpectedEOF},
		{name: "a wrapper prints after a killed bridge", output: data + "goodbye\n", want: "HTTP", err: ErrMalformed},
		{name: "another type", output: data + string(Append(nil, Stdout, []byte("x"))), want: "HTTP", err: ErrMalformed},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := NewBridgeReader(strings.NewReader(c.output))
			got, err := io.ReadAll(r)
			if string(got) != c.want || !errors.Is(err, c.err) || r.HalfClosed() != c.halfClosed {
				t.Errorf("got %q, error %v, half-closed %t; want %q, %v, %t", got, err, r.HalfClosed(), c.want, c.err, c.halfClosed)
			}
		})
	}
}

func FuzzBridge(f *testing.F) {
	f.Add([]byte(nil))
	f.Add(Append(nil, Bridged, nil))
	f.Add([]byte("b\xff\xff\xff\xff"))
	f.Add(bytes.Repeat([]byte("b"), 2*MaxPayload+1))

	f.Fuzz(func(t *testing.T, data []byte) {
		if got, _ := io.ReadAll(NewBridgeReader(bytes.NewReader(data))); len(got) > len(data) {
			t.Errorf("read %d bytes from an output of %d", len(got), len(data))
		}

		var output bytes.Buffer
		w := BridgeWriter{W: &output}
		w.Write(data)
		w.Write(data)
		w.CloseWrite()
		if got, err := io.ReadAll(NewBridgeReader(&output)); !bytes.Equal(got, bytes.Repeat(data, 2)) || err != nil {
			t.Errorf("got %d bytes, error %v; want the %d that were written", len(got), err, 2*len(data))
		}
	})
}
