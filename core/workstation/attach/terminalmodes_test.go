package attach

import (
	"io"
	"strings"
	"testing"
)

// FuzzModeTracker checks that no mode stays changed after a reset, however the output is split.
func FuzzModeTracker(f *testing.F) {
	for _, s := range []string{"", "\x1b[?1049;1000h\x1b[?25l", "\x1b[?1049h\x1b[?1049l", "\x1b[?2004h\x1b[?10"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, output string) {
		var shown strings.Builder
		s, terminal := &modeTracker{w: &shown}, &modeTracker{w: io.Discard}
		for _, b := range []byte(output) {
			s.Write([]byte{b})
		}
		s.reset()
		io.WriteString(terminal, shown.String())
		if len(terminal.changed) > 0 || !strings.HasPrefix(shown.String(), output) {
			t.Errorf("%q leaves the modes %q", shown.String(), terminal.changed)
		}
	})
}
