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
func (s *dialOutput) markConnected() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.connectedOffset = s.droppedBytes + int64(len(s.text))
}

// outputSinceConnected returns the output that was written after markConnected was called. No client has received it.
func (s *dialOutput) outputSinceConnected() []byte {
	text, _, _ := s.readFrom(s.connectedOffset)
	return text
}

func newDialOutput() *dialOutput { return &dialOutput{grew: make(chan struct{})} }

func (s *dialOutput) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.text = append(s.text, p...)
	if over := len(s.text) - maxDialOutput; over > 0 {
		s.text, s.droppedBytes = bytes.Clone(s.text[over:]), s.droppedBytes+int64(over)
	}
	close(s.grew)
	s.grew = make(chan struct{})
	return len(p), nil
}

// readFrom returns the output since the given offset, the offset for the next call, and a channel that is
// closed when there is more output.
func (s *dialOutput) readFrom(at int64) (text []byte, next int64, more <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	skip := max(0, at-s.droppedBytes)
	return bytes.Clone(s.text[skip:]), s.droppedBytes + int64(len(s.text)), s.grew
}
