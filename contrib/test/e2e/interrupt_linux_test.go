//go:build integration

package e2e

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/creack/pty"
	"golang.org/x/sys/unix"
)

// interruptDeadline is the time within which a command must end after an interrupt. It is much
// shorter than the timeouts that would end the command otherwise.
const interruptDeadline = 15 * time.Second

// w.interrupted waits for the end of a command that was just interrupted, and checks its exit
// code and output.
func (w *world) interrupted(what string, c *exec.Cmd, says func() string, words string) {
	w.t.Helper()
	done := make(chan error, 1)
	go func() { done <- c.Wait() }()

	select {
	case <-done:
	case <-time.After(interruptDeadline):
		c.Process.Signal(syscall.SIGQUIT) // it prints its goroutines
		select {
		case <-done:
		case <-time.After(interruptDeadline):
			c.Process.Kill()
			<-done
		}
		w.t.Errorf("%s: the command still runs: %s", what, says())
		return
	}

	if c.ProcessState.ExitCode() != 130 || !strings.Contains(says(), words) {
		w.t.Errorf("%s: want exit 130 and %q, got %s: %s", what, words, c.ProcessState, says())
	}
}

// TestInterruptWithoutConnectionEndsFleet interrupts fleet while it has no connection. fleet
// then exits at once, because it cannot pass the interrupt on to the remote command.
func TestInterruptWithoutConnectionEndsFleet(t *testing.T) {
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	proxy := w.proxyTo(h)
	_, port, _ := net.SplitHostPort(proxy.Addr())
	w.must("fleet", "install", "dana@"+w.lab.PlaneAddr(), "-p", port, "-i", w.lab.KeyPath(), "--name", "box", "--fingerprint", w.fingerprint(h))
	w.startMux()

	for _, how := range []string{"--no-mux", "--no-mux=false"} {
		var out, err lockedBuffer
		c := w.cmd(t.Context(), "fleet", "exec", how, "box", "--", "sh", "-c", "echo go; exec sleep 600")
		c.Stdout, c.Stderr = &out, &err
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		has := func(b *lockedBuffer, words string) func() error {
			return func() error {
				if !strings.Contains(b.String(), words) {
					return fmt.Errorf("%q", b.String())
				}
				return nil
			}
		}
		w.poll("output", has(&out, "go\n"))
		proxy.Refuse(true)
		proxy.Reset()
		w.poll("a message about the lost connection", has(&err, "not reconnected yet"))
		c.Process.Signal(syscall.SIGINT)
		w.interrupted(how, c, err.String, "interrupted; the session is still running")

		// The host accepts connections and does not answer.
		open := proxy.Open()
		proxy.Stall()
		proxy.Refuse(false)
		err = lockedBuffer{}
		c = w.cmd(t.Context(), "fleet", "exec", how, "box", "--", "true")
		c.Stderr = &err
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		w.poll("a connection", func() error {
			if proxy.Open() <= open {
				return errors.New("none")
			}
			return nil
		})
		c.Process.Signal(syscall.SIGINT)
		w.interrupted(how, c, err.String, "interrupted; no command was started")
		proxy.Reset()
		proxy.Flow()
	}

	// With -t, the terminal sends Ctrl-C to fleet as a byte, not as a signal. fleet restores
	// the terminal's settings when it exits.
	master, tty, err := pty.Open()
	if err != nil {
		t.Fatal(err)
	}
	defer master.Close()
	defer tty.Close()

	before, err := unix.IoctlGetTermios(int(tty.Fd()), unix.TCGETS)
	if err != nil {
		t.Fatal(err)
	}

	var screen lockedBuffer
	go io.Copy(&screen, master) // this goroutine ends when master is closed
	c := w.cmd(t.Context(), "fleet", "exec", "-t", "box", "--", "sh", "-c", "trap 'echo caught' INT; echo go; while :; do sleep 0.1; done")
	c.Stdin, c.Stdout, c.Stderr = tty, tty, tty
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}

	w.screen(&screen, "go\r\n")
	io.WriteString(master, "\x03")
	w.screen(&screen, "caught\r\n") // while connected, Ctrl-C goes to the command
	proxy.Refuse(true)
	proxy.Reset()
	w.screen(&screen, "reconnecting\r\n")
	w.screen(&screen, "not reconnected yet")
	io.WriteString(master, "\x03")
	w.interrupted("a terminal", c, screen.String, "")
	w.screen(&screen, "interrupted; the session is still running")

	restored := func(when string) {
		t.Helper()
		after, err := unix.IoctlGetTermios(int(tty.Fd()), unix.TCGETS)
		if err != nil || *after != *before {
			t.Errorf("after %s: %v: the terminal has the settings %+v, want %+v", when, err, after, before)
		}
	}

	restored("an interrupt")
	proxy.Refuse(false)

	// fleet also ends when its terminal is closed, or when nobody reads its output.
	//
	// This process catches SIGHUP so that the command does not inherit an ignored SIGHUP,
	// as it would under nohup.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)

	c = w.cmd(t.Context(), "fleet", "exec", "-t", "box", "--", "sh", "-c", "echo open; sleep 1000")
	c.Stdin, c.Stdout, c.Stderr = tty, tty, tty
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}

	w.screen(&screen, "open\r\n")
	c.Process.Signal(syscall.SIGHUP)
	w.interrupted("a hangup", c, screen.String, "")
	restored("a hangup")

	r, unread, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}

	c = w.cmd(t.Context(), "fleet", "shell", "box")
	c.Stdin, c.Stdout, c.Stderr = tty, unread, tty
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}

	unread.Close()
	if _, err := r.Read(make([]byte, 1)); err != nil { // wait for the prompt
		t.Fatal(err)
	}

	r.Close()
	io.WriteString(master, "echo more\r")
	if err := c.Wait(); c.ProcessState.ExitCode() != 141 {
		t.Errorf("a shell whose output nobody reads: %v: %s", err, screen.String())
	}

	w.screen(&screen, "the output pipe was closed; the session is still running")
	restored("a broken pipe")
	for line := range strings.Lines(w.must("fleet", "sessions", "box", "--jsonl")) {
		if _, id, ok := strings.Cut(line, `"id":"`); ok && strings.Contains(line, `"running"`) {
			id, _, _ = strings.Cut(id, `"`)
			w.must("fleet", "kill", "box", id, "-s", "KILL")
		}
	}
}

func (w *world) screen(b *lockedBuffer, words string) {
	w.t.Helper()
	w.poll(fmt.Sprintf("%q on the terminal", words), func() error {
		if !strings.Contains(b.String(), words) {
			return fmt.Errorf("%q", b.String())
		}
		return nil
	})
}
