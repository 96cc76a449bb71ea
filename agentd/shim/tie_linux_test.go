//go:build !portable

package shim_test

import (
	"io"
	"os"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire/frame"
)

// startTied runs a script in a session with Config.TiedToHost set. The script's descriptor 4 writes to the returned pipe.
// startTied returns after the script has written one byte.
func startTied(t *testing.T, script string) (*sessionHost, *os.File) {
	t.Helper()
	fifo := t.TempDir() + "/fifo"
	if err := syscall.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}

	h := startSession(t, func(c *shim.Config) { c.TiedToHost = true }, "sh", "-c", `exec 4>"$0"; `+script, fifo)
	pipe, err := os.Open(fifo)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { pipe.Close() })

	pipe.SetReadDeadline(time.Now().Add(waitTimeout))
	if _, err := pipe.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}

	return h, pipe
}

func TestTiedCommandEndsWithKilledSessionHost(t *testing.T) {
	h, pipe := startTied(t, `trap '' TERM; sleep 100 & echo >&4; wait`)
	h.cmd.Process.Kill()
	if _, err := io.ReadAll(pipe); err != nil {
		t.Errorf("a process of the command still runs: %v", err)
	}
}

func TestBackgroundProcessOutlivesTiedCommand(t *testing.T) {
	h, pipe := startTied(t, `(while kill -0 $PPID; do sleep 0.01; done; echo alive >&4) >/dev/null 2>&1 & echo >&4`)
	h.waitUntilIdle()
	h.cmd.Process.Kill()
	h.cmd.Wait()
	if out, err := io.ReadAll(pipe); string(out) != "alive\n" {
		t.Errorf("got %q, %v", out, err)
	}
}

func TestKillReachesOtherProcessGroups(t *testing.T) { // R34
	h, pipe := startTied(t, `setsid sh -c 'echo >&4; exec sleep 100' & wait`)
	if kind, p := h.ask(frame.Signal, "KILL"); kind != frame.Done {
		t.Fatalf("got frame %c, %s; want frame.Done", kind, p)
	}
	if _, err := io.ReadAll(pipe); err != nil {
		t.Errorf("a process of the command still runs: %v", err)
	}
}
