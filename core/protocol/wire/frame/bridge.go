package frame

import (
	"bufio"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
)

// Closing the output of agentd bridge cannot signal a half-close, because a login shell or a ForceCommand wrapper may hold
// that output open. A client therefore sets BridgeVariable. The bridge then sends the agent's bytes as Bridged frames, and an
// empty one when the agent has closed its direction. The bridge's input has no frames.

// BridgeVariable is the environment variable that asks for frames. An older bridge would reject a flag.
const BridgeVariable = "FLEET_BRIDGE_FRAMES"

// Bridged is the type of the bridge's frames. It differs from the first byte of an HTTP response.
const Bridged Type = 'b'

// BridgeWriter writes the bridge's output. It is not safe for concurrent use.
type BridgeWriter struct {
	W   io.Writer
	buf []byte
}

// Write sends p in a single write to W.
func (w *BridgeWriter) Write(p []byte) (int, error) {
	w.buf = w.buf[:0]
	for part := range slices.Chunk(p, MaxPayload) {
		w.buf = Append(w.buf, Bridged, part)
	}
	if _, err := w.W.Write(w.buf); err != nil {
		return 0, err
	}
	return len(p), nil
}

// CloseWrite tells the client that no more data follows.
func (w *BridgeWriter) CloseWrite() error {
	_, err := w.W.Write(Append(nil, Bridged, nil))
	return err
}

// BridgeReader reads the output of a bridge of any version. Only HalfClosed is safe for concurrent use.
type BridgeReader struct {
	output     *bufio.Reader
	started    bool
	frames     *Reader // nil if the bridge is too old to send frames
	unread     []byte
	halfClosed atomic.Bool
}

// NewBridgeReader returns a BridgeReader for a bridge's output.
func NewBridgeReader(output io.Reader) *BridgeReader {
	return &BridgeReader{output: bufio.NewReader(output)}
}

// Read returns the agent's bytes, and io.EOF after a half-close or when the bridge has exited.
func (r *BridgeReader) Read(p []byte) (int, error) {
	if !r.started {
		first, err := r.output.Peek(1)
		if err != nil {
			return 0, err
		}
		r.started = true
		if Type(first[0]) == Bridged {
			r.frames = NewReader(r.output)
		}
	}
	if r.frames == nil {
		return r.output.Read(p)
	}

	for len(r.unread) == 0 {
		if r.halfClosed.Load() {
			return 0, io.EOF
		}
		t, payload, err := r.frames.Next()
		if err != nil {
			return 0, err
		}
		if t != Bridged {
			return 0, fmt.Errorf("%w: another program wrote to the bridge's output", ErrMalformed)
		}
		r.unread = payload
		r.halfClosed.Store(len(payload) == 0)
	}

	n := copy(p, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

// HalfClosed reports whether Read has reached the agent's half-close. After that, it no longer reads the output.
func (r *BridgeReader) HalfClosed() bool { return r.halfClosed.Load() }
