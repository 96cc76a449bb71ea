//go:build integration

package e2e

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/creack/pty"

	"fleet.example/fleet/contrib/test/lab"
)

// TestJumpHostsOverIPv6 uses -J with IPv6 addresses in brackets. The host keys of jump hosts
// can be confirmed in the same ways as that of a target.
func TestJumpHostsOverIPv6(t *testing.T) { // R2, R32
	t.Parallel()
	w := newWorldAt(t, bin, func(ctx context.Context, l *lab.Lab) (string, error) { return l.PlaneAddr6(), l.StartIPv6(ctx) })
	h := w.host(lab.HostSpec{IPv6Only: true, Accounts: []lab.Account{{Name: "dana"}, {Name: "jay", NoLinger: true}, {Name: "kay", NoLinger: true}}})
	fp, key := w.fingerprint(h), []string{"-i", w.lab.KeyPath()}
	outer := "[" + h.Addr() + "]"
	known := filepath.Join(w.dir, "known_hosts")

	var lines strings.Builder
	for line := range strings.Lines(h.KnownHosts() + "\n") {
		if _, rest, ok := strings.Cut(strings.TrimSpace(line), " "); ok && !strings.HasPrefix(line, "#") {
			fmt.Fprintf(&lines, "%s %s\n", h.Addr(), rest)
		}
	}

	if err := os.WriteFile(known, []byte(lines.String()), 0o600); err != nil {
		t.Fatal(err)
	}

	config := w.sshConfig(fmt.Sprintf(`
Host loop-a
  ProxyJump loop-b
Host loop-b
  ProxyJump loop-c
Host loop-c
  ProxyJump loop-a
Host *
  UserKnownHostsFile %s
`, known))

	// --trust known_hosts and --fingerprint confirm the host keys of all hops. `fleet test`
	// uses the confirmations but stores no pins.
	chain := "jay@" + outer + ":22,kay@" + outer
	to := func(words ...string) []string {
		return slices.Concat(words, []string{"dana@" + outer + ":22", "-J", chain}, key, config)
	}
	r := w.fails(6, "jump host "+h.Addr(), to("test")...)
	if !strings.Contains(r.err, "--trust known_hosts accepts the key on that basis") {
		t.Errorf("want the hint to use --trust known_hosts, got %s", r)
	}
	w.must("fleet", append(to("test"), "--trust", "known_hosts")...)
	if out := w.must("fleet", "trust", "ls"); out != "" {
		t.Errorf("fleet test stored the pin %s", out)
	}
	w.fails(6, "does not match --fingerprint", append(to("test"), "--fingerprint", outer+":22=SHA256:"+strings.Repeat("A", 43))...)

	w.must("fleet", append(to("test"), "--fingerprint", "jay@"+outer+":22="+fp, "--fingerprint", "kay@"+outer+"="+fp, "--fingerprint", fp)...)

	// At a terminal, fleet asks about each hop, nearest first, and stops at the first "no".
	asked := func(answers ...string) (screen string, exit int) {
		t.Helper()
		master, tty, err := pty.Open()
		if err != nil {
			t.Fatal(err)
		}
		defer master.Close()

		var b lockedBuffer
		read := make(chan struct{})
		go func() { // this goroutine ends when the command and this process have closed the terminal
			io.Copy(&b, master)
			close(read)
		}()

		c := w.cmd(t.Context(), "fleet", append(to("install"), "--name", "box")...)
		c.Env = slices.DeleteFunc(slices.Clone(w.env), func(v string) bool { return v == "FLEET_NO_INPUT=1" })
		c.Stdin, c.Stdout, c.Stderr = tty, tty, tty
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}

		for i, a := range answers {
			w.poll("a question", func() error {
				if n := strings.Count(b.String(), "Does it match (yes/no/fingerprint)?"); n != i+1 {
					return fmt.Errorf("%d questions: %s", n, b.String())
				}
				return nil
			})
			io.WriteString(master, a+"\n")
		}

		c.Wait()
		tty.Close()
		<-read
		return b.String(), c.ProcessState.ExitCode()
	}

	if screen, exit := asked("no"); exit != 6 || !strings.Contains(screen, "The host key of jump host "+h.Addr()) || !strings.Contains(screen, fp) {
		t.Errorf("want exit 6 and a question about the jump host, got exit %d: %s", exit, screen)
	}
	if out := w.must("fleet", "trust", "ls"); out != "" {
		t.Errorf("fleet stored the pin %s, although the answer was no", out)
	}

	screen, exit := asked("yes", "yes", "yes")
	at := -1
	for _, place := range []string{
		"jump host " + h.Addr(),
		"jump host " + h.Addr() + " via " + h.Addr(),
		"host key of " + h.Addr() + " via " + h.Addr() + "," + h.Addr(),
	} {
		i := strings.Index(screen, place)
		if i <= at {
			t.Errorf("%q is missing or out of order: %s", place, screen)
		}
		at = max(at, i)
	}

	if exit != 0 {
		t.Fatalf("want exit 0, got exit %d: %s", exit, screen)
	}
	if r := w.run("fleet", "exec", "box", "--", "id", "-un"); r.out != "dana\n" {
		t.Errorf(`want the output "dana", got %s`, r)
	}

	// Jump chains that loop, are too long or are malformed are refused before fleet
	// connects.
	w.fails(1, "ProxyJump passes through", append([]string{"test", "loop-a"}, config...)...)
	w.fails(1, "jumphost loop via "+h.Addr(), slices.Concat([]string{"test", "jay@" + outer + ":22", "-J", "jay@" + outer}, key, config)...)
	w.fails(1, "more than 16 jumps", slices.Concat([]string{"test", "far", "-J", strings.TrimSuffix(strings.Repeat("x,", 20), ",")}, key, config)...)
	w.fails(1, "Invalid -J argument", slices.Concat([]string{"test", "far", "-J", "jay@[::1"}, key, config)...)
	w.noPlugins()
}
