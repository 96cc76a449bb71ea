//go:build integration

package e2e

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

// TestSessionSurvivesKilledAgent kills agentd while a session writes output.
func TestSessionSurvivesKilledAgent(t *testing.T) { // R34
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	w.install(h, "dana", "box")
	const script = "i=0; while [ $i -lt 20000 ]; do echo line $i of a long run; i=$((i+1)); done"
	out := w.must("fleet", "exec", "--detach", "--json", "box", "--", "sh", "-c", script+"; sleep 3; echo end")

	var s wire.Session
	if err := json.Unmarshal([]byte(out), &s); err != nil {
		t.Fatalf("want a session, got %v: %s", err, out)
	}

	w.sh(h, "root", "kill -9 $(pgrep -o -x agentd)")
	w.must("fleet", "wait", "box", "--for", "present", "--timeout", longTimeout)
	w.poll("the agent to restart", func() error {
		if r := w.run("fleet", "sessions", "box"); r.exit != 0 {
			return fmt.Errorf("%s", r)
		}
		return nil
	})

	got := w.must("fleet", "attach", "box", s.ID, "--from", "0")
	var want strings.Builder
	for i := range 20000 {
		fmt.Fprintf(&want, "line %d of a long run\n", i)
	}

	want.WriteString("end\n")
	if sha256.Sum256([]byte(got)) != sha256.Sum256([]byte(want.String())) {
		t.Errorf("the session's output has %d bytes, want %d", len(got), want.Len())
	}
}

// TestPlaneOutageInterruptsNothing kills the plane and runs a command.
func TestPlaneOutageInterruptsNothing(t *testing.T) { // R5, R19
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	w.install(h, "dana", "box")
	w.endPlane(syscall.SIGKILL)
	if r := w.run("fleet", "exec", "box", "--", "echo", "on"); r.exit != 0 || r.out != "on\n" {
		t.Errorf(`want the output "on" without a plane, got %s`, r)
	}
	w.fails(7, "", "ls")
	w.startPlane()
	w.present("box")
	w.awaitCheckIn("box")
}

// TestClosedOutputEndsCommand closes the pipe that exec writes to, as head does.
func TestClosedOutputEndsCommand(t *testing.T) { // R34
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	w.install(h, "dana", "box")

	for _, args := range [][]string{{"box"}, {"--all"}, {"--all", "--jsonl"}} {
		ctx, cancel := context.WithTimeout(t.Context(), hangAfter)
		defer cancel()

		c := w.cmd(ctx, "fleet", append(append([]string{"exec"}, args...), "--", "yes")...)
		read, write, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}

		var said strings.Builder
		c.Stdout, c.Stderr = write, &said
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}

		write.Close()
		read.Read(make([]byte, 1))
		read.Close()
		c.Wait()
		if c.ProcessState.ExitCode() != 141 || said.Len() > 0 {
			t.Errorf("exec %s: want exit 141 and no message, got %s and %q", args, c.ProcessState, said.String())
		}
	}

	w.poll("the commands to end", func() error {
		if r := w.run("fleet", "exec", "box", "--", "pgrep", "-x", "yes"); r.exit != 1 {
			return fmt.Errorf("%s", r)
		}
		return nil
	})

	var s wire.Session
	if err := json.Unmarshal([]byte(w.must("fleet", "exec", "--detach", "--json", "box", "--", "sh", "-c", "echo up; exec sleep 600")), &s); err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), hangAfter)
	defer cancel()

	c := w.cmd(ctx, "fleet", "attach", "box", s.ID)
	var out lockedBuffer
	c.Stdout = &out
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}

	w.poll("output", func() error {
		if !strings.Contains(out.String(), "up") {
			return errors.New("none")
		}
		return nil
	})

	c.Process.Signal(syscall.SIGINT)
	c.Wait()
	if c.ProcessState.ExitCode() != 130 {
		t.Errorf("an interrupted attach: want exit 130, got %s", c.ProcessState)
	}

	if r := w.run("fleet", "kill", "box", s.ID); r.exit != 0 {
		t.Error("an interrupted attach ended the session: ", r)
	}
}
