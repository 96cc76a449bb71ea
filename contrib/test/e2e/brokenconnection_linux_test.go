//go:build integration

package e2e

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/lab/wan"
	"fleet.example/fleet/core/protocol/wire"
)

// proxyTo puts a network that the test controls in front of a host's SSH server.
func (w *world) proxyTo(h *lab.Host) *wan.Proxy {
	w.t.Helper()
	proxy, err := wan.Listen(w.t.Context(), w.lab.PlaneAddr()+":0", net.JoinHostPort(h.Addr(), "22"), wan.Profile{})
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { proxy.Close() })
	return proxy
}

// TestCommandsSurviveBrokenConnection resets and stalls the connection of several running
// commands. They continue over one new connection, and no output is lost or repeated.
func TestCommandsSurviveBrokenConnection(t *testing.T) { // R32, R34
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	proxy := w.proxyTo(h)
	_, port, _ := net.SplitHostPort(proxy.Addr())
	w.must("fleet", append([]string{"install", "dana@" + w.lab.PlaneAddr(),
		"-p", port, "-i", w.lab.KeyPath(), "--name", "box", "--fingerprint", w.fingerprint(h)},
		w.sshConfig("")...)...)
	w.sshConfig("ServerAliveInterval 1\nServerAliveCountMax 3\n") // only now, because an install fails if a keepalive is late
	w.startMux()

	const lines = 400
	type follower struct {
		out, err lockedBuffer
		cmd      *exec.Cmd
	}

	all := make([]*follower, 3)
	for i := range all {
		f := &follower{}
		f.cmd = w.cmd(t.Context(), "fleet", "exec", "box", "--", "sh", "-c",
			fmt.Sprintf("i=0; while [ $i -lt %d ]; do i=$((i+1)); echo line $i; if [ $((i%%100)) = 0 ]; then until [ -e go$((i/100)) ]; do sleep 0.05; done; fi; done", lines))
		f.cmd.Stdout, f.cmd.Stderr = &f.out, &f.err
		if err := f.cmd.Start(); err != nil {
			t.Fatal(err)
		}
		all[i] = f
	}

	w.poll("output", func() error {
		for _, f := range all {
			if !strings.Contains(f.out.String(), "line 60\n") {
				return fmt.Errorf("%q, %s", f.out.String(), f.err.String())
			}
		}
		return nil
	})

	proxy.Reset()
	w.sh(h, "dana", "touch go1")
	w.poll("more output", func() error {
		for _, f := range all {
			if !strings.Contains(f.out.String(), "line 200\n") {
				return fmt.Errorf("%q, %s", f.out.String(), f.err.String())
			}
		}
		return nil
	})

	proxy.Stall()
	w.sh(h, "dana", "touch go2 go3 go4")
	w.poll("a message about the stall", func() error {
		for _, f := range all {
			if strings.Count(f.err.String(), "connection lost") < 2 {
				return fmt.Errorf("%s", f.err.String())
			}
		}
		return nil
	})

	proxy.Reset()
	proxy.Flow()
	var want bytes.Buffer
	for i := range lines {
		fmt.Fprintf(&want, "line %d\n", i+1)
	}

	for _, f := range all {
		if err := f.cmd.Wait(); err != nil || f.out.String() != want.String() {
			t.Errorf("got %d of %d bytes, or other bytes: %v: %s", len(f.out.String()), want.Len(), err, f.err.String())
		}
	}

	w.poll("one connection", func() error {
		if n := w.sshConnections(h); n != 1 {
			return fmt.Errorf("%d connections are open at the host", n)
		}
		return nil
	})

	// If the host cannot be reached, all commands fail with an error instead of hanging. The
	// error text depends on whether the connection was already open when it was reset.
	proxy.Refuse(true)
	proxy.Reset()
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() { w.fails(255, "dana@"+w.lab.PlaneAddr(), "exec", "box", "--", "true") })
	}
	wg.Wait()
	if c := w.mux().Connections; len(c) != 1 || c[0].State != wire.MuxDown || c[0].Error == "" {
		t.Errorf("want one broken connection with an error, got %+v", c)
	}
	proxy.Refuse(false)
	w.must("fleet", "exec", "box", "--", "true")
}

// TestCommandSurvivesNATReset drops a connection's packets during a command, as a flushed
// conntrack table does. With the default settings, fleet notices the loss, and the command
// continues over a new connection without losing a byte.
func TestCommandSurvivesNATReset(t *testing.T) { // R32, R34
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	proxy := w.proxyTo(h)
	_, port, _ := net.SplitHostPort(proxy.Addr())
	install := []string{"install", "dana@" + w.lab.PlaneAddr(), "-p", port, "-i", w.lab.KeyPath(), "--name", "box", "--fingerprint", w.fingerprint(h)}

	// A signal ends an install whose upload has lost its connection.
	proxy.SetProfile(wan.Profile{UpBytes: 256 << 10})
	endsAfterSignal(t, w.cmd(t.Context(), "fleet", install...), func() error {
		w.poll("the upload", func() error {
			if n := proxy.Forwarded(wan.Up); n < 200<<10 {
				return fmt.Errorf("%d bytes", n)
			}
			return nil
		})
		proxy.Forget()
		return nil
	})
	proxy.Reset()
	proxy.SetProfile(wan.Profile{})
	w.installLockIsFree(h, "dana")
	w.must("fleet", install...)
	w.sh(h, "dana", "mkfifo ~/gate")
	w.startMux()

	var out, errOut lockedBuffer
	c := w.cmd(t.Context(), "fleet", "exec", "box", "--", "sh", "-c", "echo one; cat gate; sleep 1; echo three")
	c.Stdout, c.Stderr = &out, &errOut
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}

	said := func(b *lockedBuffer, what string) func() error {
		return func() error {
			if !strings.Contains(b.String(), what) {
				return fmt.Errorf("stdout %q, stderr %q", out.String(), errOut.String())
			}
			return nil
		}
	}

	w.poll("output", said(&out, "one\n"))
	proxy.Forget()
	begin := time.Now()
	w.sh(h, "dana", "echo two >~/gate") // this connection loses the output, and fleet gets it over a new one

	w.poll("a message about the lost connection", said(&errOut, "connection lost"))
	t.Logf("noticed after %v", time.Since(begin))
	if err := c.Wait(); err != nil || out.String() != "one\ntwo\nthree\n" {
		t.Errorf("want the lines one, two and three, got %q: %v: %s", out.String(), err, errOut.String())
	}

	// fleet also resends a signal over a new connection, without waiting for a keepalive to detect the loss.
	for _, how := range []string{"--no-mux", "--no-mux=false"} {
		var out lockedBuffer
		c := w.cmd(t.Context(), "fleet", "exec", how, "box", "--", "sh", "-c", "echo ready; cat gate; exec sleep 20")
		c.Stdout, c.Stderr = &out, &out
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}

		// More packets can follow the first output. If one arrived after the signal, fleet would take it for the answer.
		w.poll("output", said(&out, "ready\n"))
		w.sh(h, "dana", "echo go >~/gate")
		w.poll("output", said(&out, "go\n"))
		proxy.Forget()
		c.Process.Signal(syscall.SIGTERM)
		if c.Wait(); c.ProcessState.ExitCode() != 143 {
			t.Errorf("%s: command: got ProcessState %v, output %s; want exit 143", how, c.ProcessState, out.String())
		}
	}

	// A new command must detect the dead connection without waiting for a keepalive, because the wait for the
	// keepalive's answer alone can take 15 seconds.
	for _, line := range []string{"exec box -- mkdir once", "file ls box:", "sessions box", "cp " + w.lab.KeyPath() + ".pub box:copy",
		"file cat box:copy", "file rm box:copy", "drain box", "start box"} {
		w.must("fleet", "sessions", "box")
		proxy.Forget()
		ctx, cancel := context.WithTimeout(t.Context(), 14*time.Second)
		begin := time.Now()
		if out, err := w.cmd(ctx, "fleet", strings.Fields(line)...).CombinedOutput(); err != nil {
			t.Errorf("fleet %s: %v: %s", line, err, out)
		}
		cancel()
		t.Logf("fleet %s: %v", line, time.Since(begin))
	}
}
