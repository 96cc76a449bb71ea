//go:build integration

package e2e

import (
	"fmt"
	"os"
	"testing"

	"fleet.example/fleet/contrib/test/programs"
)

func TestCommandStartsSSHAtMostOnce(t *testing.T) { // R32
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	environ, starts := programs.CountSSH(t)
	w.env = append(w.env, append(environ, "SSH_AUTH_SOCK="+w.dir+"/agent", "PLACE=here")...)
	hosts := fmt.Sprintf(
		"Include %s/conf.d/*.conf\nHost box\n  HostName %s\n  User dana\n  IdentityAgent $SSH_AUTH_SOCK\n  IdentityFile %s\n  ControlPath ${PLACE}/%%C\n",
		w.dir, h.Addr(), w.lab.KeyPath())
	config := w.sshConfig(hosts)
	w.must("fleet", append([]string{"install", "box", "--name", "box", "--fingerprint", w.fingerprint(h)}, config...)...)
	w.startMux()

	exec := func(args ...string) int {
		t.Helper()
		starts()
		w.must("fleet", append(args, "exec", "box", "--", "true")...)
		return len(starts())
	}

	// fleet caches the SSH configuration only if the configuration files are at least a few seconds old.
	w.poll("a cached configuration", func() error {
		if n := exec(); n > 0 {
			return fmt.Errorf("fleet exec started ssh %d times", n)
		}
		return nil
	})

	if n := exec("--no-mux"); n != 0 {
		t.Errorf("the first command of a connection started ssh %d times, want 0", n)
	}

	// If the configuration has a `Match exec` line, fleet must start ssh for every command, also for one
	// that the mux runs, because the result can be different each time.
	if err := os.Mkdir(w.dir+"/conf.d", 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(w.dir+"/conf.d/away.conf", []byte("Match exec \"test $PLACE = away\"\n  Port 1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{nil, {"--no-mux"}} {
		if n := exec(args...); n != 1 {
			t.Errorf("%q: fleet exec started ssh %d times, want 1", args, n)
		}
	}
	w.must("fleet", "mux", "stop")
	w.must("fleet", "mux", "start")
	if n := exec(); n != 1 {
		t.Errorf("without a connection, fleet exec started ssh %d times, want 1", n)
	}
	w.env = append(w.env, "PLACE=away")
	w.fails(255, "cannot reach dana@"+h.Addr()+":1", "exec", "box", "--", "true")
}
