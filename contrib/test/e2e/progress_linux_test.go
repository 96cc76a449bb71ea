//go:build integration

package e2e

import (
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/creack/pty"

	"fleet.example/fleet/contrib/test/lab/wan"
)

// The built program wraps its streams, which tests that run a command in-process do not.
func TestTransfersShowProgressBars(t *testing.T) {
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	w.env = slices.DeleteFunc(w.env, func(v string) bool { return v == "FLEET_NO_INPUT=1" })
	w.env = append(w.env, "TERM=xterm", "FLEET_SIGN_KEY="+w.lab.KeyPath()) // a user without a team can have the key set too
	proxy := w.proxyTo(h)
	_, port, _ := net.SplitHostPort(proxy.Addr())

	incompressible := make([]byte, 16<<20)
	rand.Read(incompressible)
	if err := os.WriteFile(w.dir+"/large", incompressible, 0o600); err != nil {
		t.Fatal(err)
	}

	w.showsBar(proxy, `uploading +\[=*>? *\]`,
		"install", "dana@"+w.lab.PlaneAddr(), "-p", port, "-i", w.lab.KeyPath(), "--name", "box", "--fingerprint", w.fingerprint(h))
	w.showsBar(proxy, `\[=*>? *\] .* / 16.0 MiB`, "cp", w.dir+"/large", "box:")

	// As with scp, a background job draws nothing. Its first frame would stop it.
	proxy.SetProfile(wan.Profile{UpBytes: 8 << 20})
	job := w.inShell().programAtTerminal("setsid", "--wait", "--ctty", "bash", "-mc",
		`stty tostop cols 100 rows 24; fleet cp "$0" box:second & wait $!`, w.dir+"/large")
	if exit := <-job.exit; exit != 0 {
		t.Errorf("a copy in the background: want exit 0, got %d and %q", exit, job.screen.String())
	}
}

// w.showsBar runs fleet at a terminal, and keeps the link slow until the terminal shows the bar.
func (w *world) showsBar(link *wan.Proxy, bar string, args ...string) {
	w.t.Helper()
	master, tty, err := pty.Open()
	if err != nil {
		w.t.Fatal(err)
	}
	defer master.Close()
	defer tty.Close()
	if err := pty.Setsize(tty, &pty.Winsize{Rows: 24, Cols: 100}); err != nil {
		w.t.Fatal(err)
	}

	var screen lockedBuffer
	go io.Copy(&screen, master) // this goroutine ends when master is closed
	link.SetProfile(wan.Profile{UpBytes: 512 << 10})
	c := w.cmd(w.t.Context(), "fleet", args...)
	c.Stdin, c.Stdout, c.Stderr = tty, tty, tty
	if err := c.Start(); err != nil {
		w.t.Fatal(err)
	}

	exit := make(chan error, 1)
	go func() { exit <- c.Wait() }() // the test's context ends the command at the latest
	shown := regexp.MustCompile(bar)
	w.poll("the progress bar of fleet "+args[0], func() error {
		if len(exit) == 0 && !shown.MatchString(screen.String()) {
			return fmt.Errorf("%q", screen.String())
		}
		return nil
	})

	link.SetProfile(wan.Profile{})
	if err := <-exit; err != nil || !shown.MatchString(screen.String()) {
		w.t.Fatalf("fleet %s: want a bar and no error, got %v and %q", args[0], err, screen.String())
	}
}
