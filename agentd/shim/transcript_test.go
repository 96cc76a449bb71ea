package shim

import (
	"bytes"
	"compress/flate"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/agentd/outputspool"
	"fleet.example/fleet/core/protocol/wire/frame"
)

// recording is the output of a terminal session, without a program.
type recording struct {
	t        testing.TB
	dir      string
	spool    *outputspool.Spool
	terminal *terminal
}

func newRecording(t testing.TB) *recording {
	r := &recording{t: t, dir: t.TempDir(), terminal: newTerminal(nil, windowSize{rows: 24, cols: 80})}
	var err error
	if r.spool, err = outputspool.Create(filepath.Join(r.dir, SpoolDir), 16<<20, true); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.spool.Close() })
	return r
}

// print records output. If `saves` is set, the screen is saved at each mark, as by a session host that keeps up.
func (r *recording) print(output string, saves bool) {
	for len(output) > 0 {
		n := min(len(output), 4093) // a prime, so that records end inside sequences and characters
		record := append(make([]byte, outputspool.Headroom), output[:n]...)
		if _, _, err := r.spool.Append(outputspool.Stdout, record); err != nil {
			r.t.Fatal(err)
		}
		r.terminal.scanOutput([]byte(output[:n]))
		output = output[n:]
		if saves && len(r.terminal.screenSaveRequested) > 0 {
			<-r.terminal.screenSaveRequested
			r.transcript().save(r.dir)
		}
	}
}

func (r *recording) transcript() *transcript {
	marks, end := r.terminal.copyTranscriptMarks()
	return transcribe(r.dir, r.spool, marks, end)
}

func spinner(size int) string {
	const picture = "\x1b[2K\x1b[1A\x1b[2K\x1b[G\x1b[33m⠋\x1b[39m Thinking\r\n╰──────────╯"
	return "\r\n" + strings.Repeat(picture, size/len(picture)) + "\x1b[2K\x1b[1A\x1b[2K\x1b[G"
}

func TestTranscriptOutlivesDeletedOutput(t *testing.T) {
	r := newRecording(t)
	r.print("first\r\n"+spinner(20<<20)+"last", true)
	got := r.transcript()
	if text := string(got.PlainText()); text != "first\nlast\n" || got.isTruncated() || r.spool.State().OldestOffset == 0 {
		t.Errorf("got %q, truncated %t, spool %+v", text, got.isTruncated(), r.spool.State())
	}
	if text := string(transcribe(r.dir, r.spool, nil, r.spool.State().EndOffset).PlainText()); text != "first\nlast\n" {
		t.Errorf("after the session host has exited: got %q", text)
	}
}

func TestTranscriptOfFloodStartsAtMark(t *testing.T) {
	r := newRecording(t)
	r.print("first\r\n\x1b[?1049h", true)
	r.print("\x1b[?1049l"+strings.Repeat("noise\r\n", maxTranscriptScan/7+1)+"last", false)
	got := r.transcript()
	if !strings.HasSuffix(string(got.RenderInline()), "noise\r\nlast") || !got.isTruncated() {
		t.Errorf("truncated %t, repaint of %d bytes", got.isTruncated(), len(got.RenderInline()))
	}
}

func TestTranscriptEndsBeforeIncompleteSequence(t *testing.T) {
	for _, rest := range []string{"\x1b[3", "\x1b]0;title", "\xe4\xb8"} {
		r := newRecording(t)
		r.print("text"+rest, false)
		if end := r.transcript().endOffset; end != 4 {
			t.Errorf("%q: the transcript ends at %d, want 4", rest, end)
		}
	}
}

func FuzzSavedScreen(f *testing.F) {
	f.Add(`{"offset":2,"rows":24,"cols":80,"snapshot":"aGk="}`)
	f.Add(`{"offset":9000000000,"rows":-1,"cols":9000000000}`)
	f.Add(`{"offset":-1`)

	f.Fuzz(func(t *testing.T, content string) {
		r := newRecording(t)
		r.print("hi there", false)
		if err := os.WriteFile(filepath.Join(r.dir, TranscriptFile), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if end := r.transcript().endOffset; end < 0 || end > 8 {
			t.Errorf("the transcript ends at %d", end)
		}
	})
}

// BenchmarkLongestTranscript measures the most work that a return to a session can cause.
func BenchmarkLongestTranscript(b *testing.B) {
	var log strings.Builder
	for n := 0; log.Len() < maxTranscriptScan-markInterval; n++ {
		fmt.Fprintf(&log, "\x1b[32mok\x1b[0m compiled package %d of the project in 0.%03d seconds\r\n", n, n%1000)
	}

	for name, output := range map[string]string{"spinner": spinner(maxTranscriptScan - markInterval), "log": log.String()} {
		b.Run(name, func(b *testing.B) {
			r := newRecording(b)
			r.print(output, false)
			for b.Loop() {
				r.transcript().RenderInline()
			}
		})
	}
}

func TestLongTranscriptIsCompressedForClientsThatAsk(t *testing.T) {
	var listing []byte
	for i := range 4000 {
		listing = fmt.Appendf(listing, "-rw-r--r-- 1 root root %6d Mar %2d /usr/share/doc/package-%d/copyright\r\n", i*7919%100_000, i%28, i)
	}

	for _, c := range []struct {
		name           string
		text           []byte
		asks, deflated bool
	}{
		{"long", listing, true, true},
		{"short", listing[:minDeflateSize], true, false},
		{"older client", listing, false, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			frames, skip := newRecording(t).transcript().appendReplacementFrames(nil, 0, c.text, c.asks)
			var got []byte
			r := frame.NewReader(bytes.NewReader(frames))
			for kind, p, _ := r.Next(); kind == frame.Transcript; kind, p, _ = r.Next() {
				got = append(got, p...)
			}

			if c.deflated {
				if len(got) > len(c.text)/4 {
					t.Errorf("got %d bytes for %d, want at most a quarter", len(got), len(c.text))
				}
				got, _ = io.ReadAll(flate.NewReader(bytes.NewReader(got)))
			}
			if skip.TranscriptDeflated != c.deflated || !bytes.Equal(got, c.text) {
				t.Errorf("got %+v and %d bytes, want deflated = %t and the same %d bytes", skip, len(got), c.deflated, len(c.text))
			}
		})
	}
}
