package clitest

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestOneSignalEndsWaitForInput(t *testing.T) {
	for _, line := range []string{"exec box --env-file FIFO -- true", "exec box --env-file - -- true", "workspace create box w --prepare FIFO",
		"install --hosts FIFO", "install --hosts -", "artifact trust FIFO"} {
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
			c := exec.CommandContext(ctx, filepath.Join(binaries, "fleet"), strings.Fields(line)...)
			stdin, err := os.Open(fifo)
			if err != nil {
				t.Fatal(err)
			}
			defer stdin.Close()
			c.Dir, c.Env, c.Stdin, c.Stderr = dir, []string{"HOME=" + dir, "FLEET_NO_MUX=1"}, stdin, &stderr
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
}
