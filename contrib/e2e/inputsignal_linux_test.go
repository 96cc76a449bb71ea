package e2e

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/lab"
)

func TestOneSignalEndsWaitForInput(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.install(w.host(lab.HostSpec{}), "dana", "box")
	for _, line := range []string{"exec box --env-file FIFO -- true", "exec box --env-file - -- true", "workspace create box w --prepare FIFO",
		"install --hosts FIFO", "install --hosts -", "host import -", "file write box:half", "order submit box -i -- cat"} {
		t.Run(line, func(t *testing.T) {
			dir := t.TempDir()
			fifo := filepath.Join(dir, "FIFO")
			if err := syscall.Mkfifo(fifo, 0o600); err != nil {
				t.Fatal(err)
			}
			input, err := os.OpenFile(fifo, os.O_RDWR, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer input.Close()
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			var stderr strings.Builder
			c := w.cmd(ctx, "fleet", strings.Fields(line)...)
			stdin, err := os.Open(fifo)
			if err != nil {
				t.Fatal(err)
			}
			defer stdin.Close()
			c.Dir, c.Stdin, c.Stderr = dir, stdin, &stderr
			if err := c.Start(); err != nil {
				t.Fatal(err)
			}
			go func() { // this goroutine ends when input is closed
				// The text is longer than the FIFO's buffer, so the write returns only after fleet has begun to read.
				if _, err := input.WriteString(strings.Repeat("#\n", 32<<10) + "#"); err == nil {
					c.Process.Signal(syscall.SIGTERM)
				}
			}()
			c.Wait()
			if c.ProcessState.ExitCode() != 130 {
				t.Errorf("%v: %s", c.ProcessState, &stderr)
			}
		})
	}
	w.fails(5, "no such file", "file", "cat", "box:half")
}
