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
	mu     sync.Mutex
	text   []byte
	gone   int64 // number of bytes dropped from the front of "text"
	dialed int64 // the offset of the first output after a successful dial
	more   chan struct{}
}

// markDialed records the output offset at which the dial succeeded. Clients stop reading at that point, so
// later output is kept for afterDial.
func (s *dialOutput) markDialed() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dialed = s.gone + int64(len(s.text))
}

// afterDial returns the output that was written after markDialed was called. No client has received it.
func (s *dialOutput) afterDial() []byte {
	text, _, _ := s.after(s.dialed)
	return text
}

func newDialOutput() *dialOutput { return &dialOutput{more: make(chan struct{})} }

func (s *dialOutput) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.text = append(s.text, p...)
	if over := len(s.text) - maxDialOutput; over > 0 {
		s.text, s.gone = bytes.Clone(s.text[over:]), s.gone+int64(over)
	}
	close(s.more)
	s.more = make(chan struct{})
	return len(p), nil
}

// after returns the output since the given offset, the offset for the next call, and a channel that is
// closed when there is more output.
func (s *dialOutput) after(at int64) (text []byte, next int64, more <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	skip := max(0, at-s.gone)
	return bytes.Clone(s.text[skip:]), s.gone + int64(len(s.text)), s.more
}
