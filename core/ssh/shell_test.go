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
	text, _, _ := frameScript(body, []string{file, "0600", "077"})

	shell := fmt.Sprintf(shellCommand, newRandomMarker(), "")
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
