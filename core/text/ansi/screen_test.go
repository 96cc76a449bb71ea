package ansi

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// screenAfter expands ^ to Escape and | to a line ending.
func screenAfter(rows, cols int, output string) *Screen {
	s := NewScreen(rows, cols)
	s.FeedOutput([]byte(strings.NewReplacer("^", "\x1b", "|", "\r\n").Replace(output)))
	return s
}

func TestScreenText(t *testing.T) {
	for name, c := range map[string]struct{ output, want string }{
		"progress":            {"10%\r50%\r100%|done", "100%|done|"},
		"redrawn lines":       {"log|a|b^[2K^[A^[2K^[Gc", "log|c|"},
		"scrolled and joined": {"0123456789abc|2|3|4|5", "0123456789abc|2|3|4|5|"},
		"full row":            {"0123456789|next", "0123456789|next|"},
		"wide at the edge":    {"012345678界x", "012345678界x|"},
		"half of a wide one":  {"界界\rx", "x 界|"},
		"combining":           {"e\u0301x\bz", "e\u0301z|"},
		"line editing":        {"abcd^[3D^[P^[2@X", "aX cd|"},
		"erase characters":    {"abcdef\r^[2X^[3C^[1K", "    ef|"},
		"saved cursor":        {"a^7|b^8c", "ac|b|"},
		"status row":          {"^[1;3r^[4Hbar^[H1|2|3|4", "1|2|3|4|bar|"},
		"inserted row":        {"1|2^[H^[L0", "0|1|2|"},
		"clear keeps lines":   {"old^[H^[2Jnew", "old|new|"},
		"clear with history":  {"old^[H^[2J^[3Jnew", "new|"},
		"editor has exited":   {"$ vi|^[?1049h^[Htext^[?1049l$", "$ vi|$|"},
		"editor runs":         {"$ vi|^[?1049h^[Htext", "$ vi|text|"},
		"no wrapping":         {"^[?7l0123456789abc", "012345678c|"},
		"line drawing":        {"^(0lq^[2bk^(Bq", "┌───┐q|"},
		"strings and queries": {"a^]0;title\a^P+q544e^\\^[6n^[?u\x7f\xffb", "ab|"},
	} {
		if got := strings.ReplaceAll(string(screenAfter(4, 10, c.output).PlainText()), "\n", "|"); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestRepaint(t *testing.T) {
	for name, c := range map[string]struct {
		output string
		cols   int
		want   string
	}{
		"no clear":     {"old^[H^[2J^[3J$ ", 10, "$ "},
		"colors":       {"^[1;31ma^[22;38;5;9mb^[38:2::1:2:3;44mc", 10, "^[0;1;31ma^[0;38;5;9mb^[0;38;2;1;2;3;44mc^[0m^[0;38;2;1;2;3;44m"},
		"cursor":       {"> ab|hint^[A^[3G", 10, "> ab|hint^[1A^[3G"},
		"narrower":     {"> ab|long hint^[A^[3G", 5, "> ab|long hint^[2A^[3G"},
		"modes, title": {"^]0;api\a^[?2004h$", 10, "$^[?2004h^]2;api\a"},
		"full screen":  {"$|^[?1049h^[2Hx", 10, "$|^[?1049h^[1H^[2Hx^[3H^[4H\r^[2A^[2G"},
	} {
		s := screenAfter(4, 10, c.output)
		s.Resize(4, c.cols)
		if got := strings.NewReplacer("\x1b", "^", "\r\n", "|").Replace(string(s.RenderInline())); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestScrollbackLimits(t *testing.T) {
	const rows = 4
	if screenAfter(rows, 10, strings.Repeat("x|", MaxScrollbackLines+rows-1)).ScrollbackTruncated() {
		t.Error("truncated at the limit")
	}
	if !screenAfter(rows, 10, strings.Repeat("x|", MaxScrollbackLines+rows)).ScrollbackTruncated() {
		t.Error("not truncated above the limit")
	}
	if s := screenAfter(rows, 10, strings.Repeat("界", maxScrollbackBytes)); len(s.PlainText()) > maxScrollbackBytes+100 || !s.ScrollbackTruncated() {
		t.Errorf("one long line leaves %d bytes", len(s.PlainText()))
	}
}

// FuzzScreen checks that splitting the output changes nothing, and that no output or size causes a panic.
func FuzzScreen(f *testing.F) {
	for _, seed := range []string{"a界\u0301\x1b[D\x1b[@\x1b[P\t\x1b[9b", "0123456789界\x1bM\x1b[2;3r\x1b[9S\x1b[1J", "\x1b[?1049h界界界界界\x1b7\x1bc"} {
		f.Add(seed, uint8(3), uint8(5))
	}

	f.Fuzz(func(t *testing.T, output string, rows, cols uint8) {
		whole, split := NewScreen(4, 10), NewScreen(4, 10)
		whole.FeedOutput([]byte(output))
		for _, b := range []byte(output) {
			split.FeedOutput([]byte{b})
		}

		if !bytes.Equal(whole.RenderFullWindow(), split.RenderFullWindow()) {
			t.Errorf("whole %q, split %q", whole.RenderFullWindow(), split.RenderFullWindow())
		}

		whole.Resize(int(rows), int(cols))
		whole.FeedOutput([]byte(output))
		whole.RenderInline()
		whole.PlainText()
	})
}

// recorded returns the output of real programs in a window of 24 by 80, by name. Ink and Bubble Tea were killed while
// their spinners were on the screen.
func recorded(t *testing.T) map[string][]byte {
	outputs := map[string][]byte{}
	for _, name := range []string{"ink", "bubbletea", "npm", "curl", "git"} {
		file, err := os.Open(filepath.Join("testdata", name+".gz"))
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()

		unzipped, err := gzip.NewReader(file)
		if err == nil {
			outputs[name], err = io.ReadAll(unzipped)
		}
		if err != nil {
			t.Fatal(err)
		}
	}

	return outputs
}

func TestSnapshotContinuesLikeOriginal(t *testing.T) {
	for name, output := range recorded(t) {
		original, restored := NewScreen(24, 80), NewScreen(24, 80)
		original.FeedOutput(output)
		for read := 0; read < len(output); {
			end := min(read+331, len(output))
			restored.FeedOutput(output[read:end])
			if read = end; end < len(output) {
				read -= restored.IncompleteTailLen()
			}
			snapshot := restored.RenderFullWindow()
			restored = NewScreen(24, 80)
			restored.FeedOutput(snapshot)
		}

		if got, want := restored.RenderInline(), original.RenderInline(); !bytes.Equal(got, want) {
			t.Errorf("%s: got\n%q\nwant\n%q", name, got, want)
		}
	}
}

// tmuxText shows output in a tmux window of 24 rows, changes its width, and returns the last lines of its text.
func tmuxText(t *testing.T, output []byte, cols, finalCols int) string {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "output"), output, 0o600); err != nil {
		t.Fatal(err)
	}

	tmux := func(line string, args ...string) string {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
		defer cancel()
		cmd := exec.CommandContext(ctx, "tmux", append(strings.Fields("-u -f /dev/null -S socket "+line), args...)...)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "LC_ALL=C.UTF-8", "SHELL=/bin/sh")
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("tmux %s: %v: %s", line, err, out)
		}
		return string(out)
	}

	// The response to the last query shows that tmux has read all output.
	script := `stty raw -echo; cat output; printf '\033[5n'; while [ "$(head -c 1)" != n ]; do :; done; tmux -S socket wait-for -S shown; exec cat`
	tmux(fmt.Sprintf("start-server ; set -g history-limit 20000 ; set -g status off ; new -d -x %d -y 24", cols), script)
	defer tmux("kill-server")

	tmux("wait-for shown")
	tmux(fmt.Sprintf("resize-window -x %d -y 24", finalCols))
	var lines []string
	for line := range strings.Lines(strings.TrimRight(tmux("capture-pane -p -J -S -"), " \n")) {
		lines = append(lines, strings.TrimRight(line, " \n"))
	}

	return strings.Join(lines[max(len(lines)-MaxScrollbackLines, 0):], "\n")
}

func TestRepaintShowsSameTextAsTmux(t *testing.T) {
	if _, err := exec.LookPath("tmux"); err != nil {
		t.Skip("tmux is not installed (Debian: package tmux)")
	}

	outputs := recorded(t)
	var all []byte
	for _, output := range outputs {
		all = append(append(all, output...), "\r\n"...)
	}

	outputs["more than the scrollback"] = bytes.Repeat(all, 20)
	for name, output := range outputs {
		for _, cols := range []int{80, 50} {
			t.Run(fmt.Sprint(name, " ", cols), func(t *testing.T) {
				s := NewScreen(24, 80)
				s.FeedOutput(output)
				s.Resize(24, cols)
				got, want := tmuxText(t, s.RenderInline(), cols, cols), tmuxText(t, output, 80, cols)
				if got != want || want == "" {
					t.Errorf("got\n%.4000s\nwant\n%.4000s", got, want)
				}
			})
		}
	}
}
