package fanout

import (
	"io"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
)

// screen passes for a terminal, and records what it gets.
type screen struct{ strings.Builder }

func (*screen) TerminalWidth() int { return 80 }

func TestCountNeverErasesOutputOfOneMachine(t *testing.T) {
	// In "want", < stands for erasing the cursor's line. The count is N at first, and changes to M after the writes.
	for name, test := range map[string]struct {
		writes []string // to standard output, or after "2>" to standard error
		want   string
	}{
		"whole lines":          {[]string{"a\n", "2>b\n"}, "<N<a\n<N<b\n<N<M<"},
		"a prompt":             {[]string{"2>Go on? "}, "<N<Go on? "},
		"a line in pieces":     {[]string{"a", "", "b\n"}, "<N<ab\n<N<M<"},
		"a progress bar":       {[]string{"1%\r", "2%\r"}, "<N<1%\r2%\r"},
		"binary data":          {[]string{"\x00\xff\n\x80"}, "<N<\x00\xff\n\x80"},
		"colours":              {[]string{"\x1b[32mok\x1b[m\n"}, "<N<\x1b[32mok\x1b[m\n<N<M<"},
		"a moved cursor":       {[]string{"\x1b[2Aa\n", "b\n"}, "<N<\x1b[2Aa\nb\n"},
		"a sequence in pieces": {[]string{"\x1b[", "2Aa\n"}, "<N<\x1b[2Aa\n"},
		"a note":               {[]string{"2>a\nnote\nb\n"}, "<N<a\n<N<b\n<N<M<"},
		"a note on stdout":     {[]string{"note\n"}, "<N<note\n<N<M<"},
		"a note within a line": {[]string{"2>a ", "2>note\n"}, "<N<a note\n<N<M<"},
		"a note without count": {[]string{"\x1b[H\n", "2>note\n"}, "<N<\x1b[H\nnote\n"},
	} {
		t.Run(name, func(t *testing.T) {
			var shown screen
			c := &command.Call{Stdout: command.NewText(&shown), Stderr: command.NewText(&shown), Getenv: func(string) string { return "" }}
			r := NewReporter(factory.CallOf(c), machines(1), Layout{StreamsOutput: true, ShowProgress: true, RedundantStderrLines: regexp.MustCompile(`^note\n$`)})
			one, _ := r.NewMachineCall(0)
			r.SetProgress("N")

			for _, text := range test.writes {
				to := one.RawOut
				text, isErr := strings.CutPrefix(text, "2>")
				if isErr {
					to = one.RawErr
				}
				io.WriteString(to, text)
			}

			r.SetProgress("M")
			r.Flush()
			if got := strings.ReplaceAll(shown.String(), "\r\x1b[K", "<"); got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

// question is the lock of a screen. Lock waits until the person has answered.
type question chan struct{}

func (q question) Lock() { <-q }
func (question) Unlock() {}

func TestOutputWaitsForAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var shown screen
		answered := make(question)
		c := &console{call: &command.Call{Stderr: command.NewText(&shown)}, showsProgress: true, promptLock: answered}
		go c.SetProgress("N")
		go io.WriteString(c.stderr(), "failed\n")
		synctest.Wait()
		if shown.Len() > 0 {
			t.Errorf("%q has buried the question", shown.String())
		}

		close(answered)
		synctest.Wait()
		if !strings.Contains(shown.String(), "failed\n") {
			t.Errorf("got %q after the answer", shown.String())
		}
	})
}
