//go:build integration

package e2e

import (
	"errors"
	"net"
	"os/exec"
	"syscall"
	"testing"
)

// TestStoppedJobDoesNotDenyItsCommand stops a job as systemd does, with SIGTERM for both its mux and its command.
func TestStoppedJobDoesNotDenyItsCommand(t *testing.T) {
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	proxy := w.proxyTo(h)
	_, port, _ := net.SplitHostPort(proxy.Addr())
	w.must("fleet", "install", "dana@"+w.lab.PlaneAddr(), "-p", port, "-i", w.lab.KeyPath(), "--name", "box", "--fingerprint", w.fingerprint(h))
	w.allowMuxesIn(w.dir + "/run")
	defer w.stopMuxes()

	var output lockedBuffer
	inJob := func(script string) *exec.Cmd {
		c := w.cmd(t.Context(), "fleet", "exec", "box", "--", "sh", "-c", script)
		c.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
		c.Stdout, c.Stderr = &output, &output
		return c
	}

	w.check(inJob("true").Run()) // starts the mux, which runs the next command
	migration := inJob("echo migrating; exec sleep 600")
	w.check(migration.Start())
	w.screen(&output, "migrating")

	pid, accepted := w.mux().PID, proxy.Accepted()
	proxy.Stall() // the signal must arrive before the command has its own connection
	w.check(syscall.Kill(pid, syscall.SIGTERM))
	w.poll("a connection without the mux", func() error {
		if proxy.Accepted() <= accepted {
			return errors.New("none")
		}
		return nil
	})

	w.check(migration.Process.Signal(syscall.SIGTERM))
	w.interrupted("the stopped job", migration, output.String, "interrupted; the session ")
	proxy.Reset()
	proxy.Flow()
}
