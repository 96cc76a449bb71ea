package server

import (
	"bytes"
	"sync"
)

// maxDialOutput limits the stored output for one dial, in bytes. The oldest output is dropped first, because
// the last lines usually explain a failure.
const maxDialOutput = 32 << 10

// dialOutput holds the error output from connection helpers, such as a ProxyCommand. Every client that waits
// for the connection receives all of this output, even if it started waiting late.
type dialOutput struct {
	mu              sync.Mutex
	text            []byte
	droppedBytes    int64 // number of bytes dropped from the front of "text"
	connectedOffset int64 // the offset of the first output after a successful dial
	grew            chan struct{}
}

// markConnected records the output offset at which the dial succeeded. Clients stop reading at that point, so
// later output is kept for outputSinceConnected.
func (o *dialOutput) markConnected() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.connectedOffset = o.droppedBytes + int64(len(o.text))
}

// outputSinceConnected returns the output that was written after markConnected was called. No client has received it.
func (o *dialOutput) outputSinceConnected() []byte {
	text, _, _ := o.readFrom(o.connectedOffset)
	return text
}

func newDialOutput() *dialOutput { return &dialOutput{grew: make(chan struct{})} }

func (o *dialOutput) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.text = append(o.text, p...)
	if over := len(o.text) - maxDialOutput; over > 0 {
		o.text, o.droppedBytes = bytes.Clone(o.text[over:]), o.droppedBytes+int64(over)
	}
	close(o.grew)
	o.grew = make(chan struct{})
	return len(p), nil
}

// readFrom returns the output since the given offset, the offset for the next call, and a channel that is
// closed when there is more output.
func (o *dialOutput) readFrom(at int64) (text []byte, next int64, more <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	skip := max(0, at-o.droppedBytes)
	return bytes.Clone(o.text[skip:]), o.droppedBytes + int64(len(o.text)), o.grew
}
