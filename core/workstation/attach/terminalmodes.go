package attach

import (
	"bytes"
	"io"
	"slices"
	"strings"
	"sync"
)

// modeTracker copies a session's output to the terminal, and records which terminal modes the output changes.
// fleet can then restore those modes if the person detaches from a full-screen program.
type modeTracker struct {
	w io.Writer

	mu       sync.Mutex
	sequence []byte   // the incomplete escape sequence that is being parsed
	changed  []string // the screenModes that differ from their defaults
}

// screenModes lists the tracked private modes (see "XTerm Control Sequences"): cursor keys, cursor visibility,
// alternate screens, mouse and other reporting, and bracketed paste. Only cursorMode is on by default.
var screenModes = []string{"1", cursorMode, "47", "1047", "1049", "9", "1000", "1002", "1003", "1005", "1006", "1015", "1016", "1004", "2031", "2048", "2004"}

const (
	cursorMode      = "25"
	modePrefix      = "\x1b[?"
	maxModeSequence = 128 // in bytes
)

func (s *modeTracker) Write(p []byte) (int, error) {
	n, err := s.w.Write(p) // write before parsing, so that echoed keystrokes are not delayed
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.sequence) > 0 || bytes.IndexByte(p[:n], modePrefix[0]) >= 0 {
		for _, b := range p[:n] {
			s.track(b)
		}
	}
	return n, err
}

func (s *modeTracker) track(b byte) {
	at := len(s.sequence)
	inModes := at >= len(modePrefix)
	switch {
	case b == modePrefix[0]:
		s.sequence = append(s.sequence[:0], b)
		return
	case !inModes && b == modePrefix[at], inModes && at < maxModeSequence && b >= '0' && b <= ';':
		s.sequence = append(s.sequence, b)
		return
	case inModes && (b == 'h' || b == 'l'):
		for mode := range strings.SplitSeq(string(s.sequence[len(modePrefix):]), ";") {
			s.changed = slices.DeleteFunc(s.changed, func(m string) bool { return m == mode })
			if b != defaultOfMode(mode) && slices.Contains(screenModes, mode) {
				s.changed = append(s.changed, mode)
			}
		}
	}
	s.sequence = s.sequence[:0]
}

// defaultOfMode returns 'h' (set) if the mode is enabled by default, and 'l' (reset) otherwise.
func defaultOfMode(mode string) byte {
	if mode == cursorMode {
		return 'h'
	}
	return 'l'
}

// reset restores the changed modes, the keypad and the colors. It writes nothing if no mode is changed.
func (s *modeTracker) reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []byte
	for _, mode := range s.changed {
		out = append(append(out, modePrefix+mode...), defaultOfMode(mode))
	}
	if out != nil {
		s.w.Write(append(out, "\x1b>\x1b[m"...))
	}
}
