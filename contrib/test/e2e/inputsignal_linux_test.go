//go:build integration

package e2e

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/creack/pty"
	"golang.org/x/sys/unix"
)

func TestOneSignalEndsWaitForInput(t *testing.T) {
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	w.install(h, "dana", "box")

	for _, line := range []string{"exec box --env-file FIFO -- true", "exec box --env-file - -- true", "workspace create box w --prepare FIFO",
		"install --hosts FIFO", "install --hosts -", "host import -", "file write box:half", "order submit box -i -- cat",
		"test -i FIFO dana@" + h.Addr()} {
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

			ctx, cancel := context.WithTimeout(t.Context(), hangAfter)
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
				t.Errorf("%v: after the signal: got %s, want exit 130", c.ProcessState, &stderr)
			}
		})
	}

	w.fails(5, "no such file", "file", "cat", "box:half")

	signalEndsWaitForDefaultKey(t, w)
	signalEndsWaitForSSHAgent(t, w, "order submit box -- true")
	signalEndsWaitForSSHAgent(t, w, "test dana@"+h.Addr())
	w.startMux()
	w.must("fleet", "exec", "box", "--", "sh", "-c", "seq 1000000 >big")
	signalEndsWaitForReader(t, w, "file cat box:big")
	for _, how := range []string{"--no-mux", "--no-mux=false"} {
		signalEndsWaitForReader(t, w, "exec "+how+" box -- env --ignore-signal=TERM cat big")
		if shown := typeIntoScript(t, w, `"$0" exec `+how+` box -- sh -c 'echo ready; exec sleep 20'; echo NEXT`, "\x03"); strings.Contains(shown, "NEXT") {
			t.Errorf("%s: the script continues after Ctrl-C: %q", how, shown)
		}
		protected := `trap '' INT; "$0" exec ` + how + ` box -- sh -c 'echo ready; sleep 1; echo finished'`
		if shown := typeIntoScript(t, w, protected, "\x03"); !strings.Contains(shown, "finished") {
			t.Errorf("%s: an ignored Ctrl-C ended the command: %q", how, shown)
		}
	}
	for _, x := range []struct{ script, keys, want string }{
		{`"$0" exec -t box -- sh -c 'printf "\033[?1049;1000hready"; exec sleep 20'`, "~.", "ready\x1b[?1049l\x1b[?1000l"},
		{`echo A=1 >a; echo B=2 >b; "$0" exec --env-file a --env-file b box -- sh -c 'echo ready $A $B'`, "", "ready 1 2"},
		{`printf 'true\r\n' | "$0" order submit box -i -- sh -s; echo ready`, "", "CR line endings"},
	} {
		if shown := typeIntoScript(t, w, x.script, x.keys); !strings.Contains(shown, x.want) {
			t.Errorf("%s: got %q, want %q", x.script, shown, x.want)
		}
	}
}

// endsAfterSignal starts c, sends one SIGTERM when blocked() returns, and expects the exit code 130.
func endsAfterSignal(t *testing.T, c *exec.Cmd, blocked func() error) {
	t.Helper()
	var stderr strings.Builder
	c.Stderr = &stderr
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}

	err := blocked()
	c.Process.Signal(syscall.SIGTERM)
	defer time.AfterFunc(12*time.Second, func() { c.Process.Kill() }).Stop()

	if c.Wait(); err != nil || c.ProcessState.ExitCode() != 130 {
		t.Errorf("%q: after the signal: got error %v, ProcessState %v, %s; want exit 130", c.Args, err, c.ProcessState, &stderr)
	}
}

// signalEndsWaitForDefaultKey interrupts `fleet login` while it looks for a key in ~/.ssh.
func signalEndsWaitForDefaultKey(t *testing.T, w *world) {
	home := t.TempDir()
	key := filepath.Join(home, ".ssh", "id_ed25519")
	w.sys("mkdir", filepath.Dir(key))
	w.sys("mkfifo", key)
	c := w.cmd(t.Context(), "fleet", "login", w.url, "--ca-pin", w.pin)
	c.Env = append(c.Environ(), "HOME="+home)

	endsAfterSignal(t, c, func() error {
		w.poll("fleet to open the key", func() error {
			writer, err := os.OpenFile(key, os.O_WRONLY|syscall.O_NONBLOCK, 0) // fails without a reader
			if err == nil {
				t.Cleanup(func() { writer.Close() })
			}
			return err
		})
		return nil
	})
}

func signalEndsWaitForSSHAgent(t *testing.T, w *world, line string) {
	silent, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(t.TempDir(), "s")})
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()

	silent.SetDeadline(time.Now().Add(pollLimit))
	c := w.cmd(t.Context(), "fleet", strings.Fields(line)...)
	c.Env = append(c.Environ(), "SSH_AUTH_SOCK="+silent.Addr().String())

	endsAfterSignal(t, c, func() error {
		conn, err := silent.Accept()
		if err == nil {
			t.Cleanup(func() { conn.Close() })
		}
		return err
	})
}

func signalEndsWaitForReader(t *testing.T, w *world, line string) {
	unread, pipe, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer unread.Close()
	defer pipe.Close()

	c := w.cmd(t.Context(), "fleet", strings.Fields(line)...)
	c.Stdout = pipe
	endsAfterSignal(t, c, func() error {
		w.poll("a full pipe", func() error {
			if n, _ := unix.Poll([]unix.PollFd{{Fd: int32(pipe.Fd()), Events: unix.POLLOUT}}, 0); n != 0 {
				return errors.New("the pipe has room")
			}
			return nil
		})
		return nil
	})
}

// typeIntoScript runs a bash script on a terminal, with fleet in $0. It types the keys when the script
// has printed "ready", and returns all output.
func typeIntoScript(t *testing.T, w *world, script, keys string) string {
	ctx, cancel := context.WithTimeout(t.Context(), hangAfter)
	defer cancel()

	fleet := w.cmd(ctx, "fleet")
	c := exec.CommandContext(ctx, "bash", "-c", script, fleet.Path)
	c.Env, c.Dir = fleet.Env, t.TempDir()

	terminal, err := pty.Start(c)
	if err != nil {
		t.Fatal(err)
	}
	defer terminal.Close()

	var shown lockedBuffer
	copied := make(chan struct{})
	go func() { // this goroutine ends with the script
		defer close(copied)
		io.Copy(&shown, terminal)
	}()

	w.screen(&shown, "ready")
	io.WriteString(terminal, keys)
	c.Wait()
	<-copied
	return shown.String()
}
