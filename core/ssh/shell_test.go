package ssh

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/core/system/hostshell"
)

// counted counts how much was read.
type counted struct {
	r io.Reader
	n int64
}

func (c *counted) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.n += int64(n)
	return n, err
}

type endless struct{}

func (endless) Read(p []byte) (int, error) {
	for i := range p {
		p[i] = 'x'
	}
	return len(p), nil
}

// A host that was taken over can send any amount of data after the end mark.
func TestEndlessExitStatusIsRefused(t *testing.T) {
	const most = 16 << 20
	out := &counted{r: io.MultiReader(strings.NewReader("hello\nend "), io.LimitReader(endless{}, most))}
	sh := &shell{stdout: bufio.NewReader(out)}
	if err := sh.collectOutput(&hostshell.Result{}, "end", 1<<20); err == nil || out.n > 1<<20 {
		t.Errorf("%d bytes were kept, %v", out.n, err)
	}
}

// A connection can end after any byte. In each case, the script must either not start or run with
// all of its input.
func TestLostConnectionLeavesFilesWhole(t *testing.T) {
	content := "first 100%\nit's\\second\n\x00\xff"
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	body := scriptWithStdin(hostshell.Script{InlineStdin: []byte(content), Body: hostshell.ReplaceFileScript})
	sh := &shell{mark: newRandomMarker()}
	text, _ := sh.frameScript(body+reportStatus(newRandomMarker()), []string{file, "0600", "077"})

	shell := fmt.Sprintf(shellCommand, sh.mark, "")
	for _, old := range []string{"", "old", content} {
		check := func(when, want string) {
			t.Helper()
			b, err := os.ReadFile(file)
			if err != nil || string(b) != want {
				t.Errorf("%s the file has %q, want %q, %v", when, b, want, err)
			}
			if all, err := os.ReadDir(dir); err != nil || len(all) != 1 {
				t.Errorf("%s there are files left: %v, %v", when, all, err)
			}
			if err := os.WriteFile(file, []byte(old), 0o600); err != nil {
				t.Fatal(err)
			}
		}

		if err := os.WriteFile(file, []byte(old), 0o600); err != nil {
			t.Fatal(err)
		}

		whole := strings.Index(text, body) + len(body) + 1 // the end of the script, including its line break
		for _, cut := range []int{0, 1, len(text) / 2, whole - 2, whole, len(text) - 2} {
			cmd := exec.Command("sh", "-c", shell)
			cmd.Stdin = strings.NewReader(text[:cut])
			cmd.Run() // ignore the error: the shell fails if the script is cut off
			want := old
			if cut >= whole {
				want = content
			}
			check(fmt.Sprintf("after %d of %d bytes", cut, len(text)), want)
		}

		// The connection ends while the script runs, so nobody reads its output.
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}

		r.Close()
		cmd := exec.Command("sh", "-c", body, "sh", file, "0600", "077")
		cmd.Stdout = w
		if err := cmd.Run(); err == nil {
			t.Error("the script printed its result to a closed pipe")
		}

		w.Close()
		check("without a reader", content)
	}
}

// The data here even has the shell's mark, or is left over by a script that is not the last one.
func TestShellNeverRunsData(t *testing.T) { // R60
	sh := &shell{mark: newRandomMarker()}
	const command = "echo ran"
	framed, _ := sh.frameScript(command, nil)

	for _, c := range []struct {
		name, data string
		start      func() error
	}{
		{"after a stream", framed, func() error { return sh.startLastScript("true", nil) }},
		{"after a stream that failed", framed, func() error { return sh.startLastScript("exec /nonexistent", nil) }},
		{"only a length", "8\n" + command, func() error { return sh.submit("true", nil) }},
		{"another mark", "8 " + newRandomMarker() + "\n" + command, func() error { return sh.submit("true", nil) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			var sent nopCloser
			sh.stdin = &sent
			sh.stdout = bufio.NewReader(strings.NewReader(""))
			c.start() // fails only because no shell responds

			cmd := exec.Command("sh", "-c", fmt.Sprintf(shellCommand, sh.mark, ""))
			cmd.Stdin = strings.NewReader(sent.String() + c.data)
			out, _ := cmd.Output()
			if lines := strings.Fields(string(out)); len(lines) != 2 {
				t.Errorf("the shell printed %q, want only its own mark and the start mark of one script", lines)
			}
		})
	}
}

type nopCloser struct{ strings.Builder }

func (*nopCloser) Close() error { return nil }
