//go:build integration

package e2e

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// holdScript logs its argument, and waits while the test holds it. It stands for a restart, or a slow login.
const holdScript = `#!/bin/sh
[ -e /srv/hold-$1 ] || exit 0
echo $1 >>/srv/log
while [ -e /srv/hold-$1 ]; do sleep 0.1; done`

// pair is a world with the machines db1 and db2, which must never be down together.
type pair struct {
	*world
	h *lab.Host
}

func TestPairIsNeverDownTogether(t *testing.T) { // R42
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "erin"}}})
	w.install(h, "dana", "db1")
	w.install(h, "erin", "db2")
	w.sh(h, "root", "cat >/srv/hold <<'END'\n"+holdScript+`
END
chmod 755 /srv/hold; install -m 666 /dev/null /srv/log
sed -i '1i account required pam_exec.so /srv/hold login' /etc/pam.d/sshd`)

	for _, c := range []struct{ during, line string }{
		{"command", "exec db1 db2 -- /srv/hold command"},
		{"command", "exec db1 db2 --json --max-failed 3 -- /srv/hold command"},
		{"login", "exec db1 db2 -- true"},
		{"login", "cp --all /etc/passwd :copy"},
		{"login", "restart db1 db2"},
		{"login", "restart db1 db2 --or-order"},
		{"login", "stop db1 db2"},
		{"login", "start db1 db2"},
		{"login", "drain db1 db2"},
		{"login", "undrain db1 db2"},
		{"login", "update db1 db2"},
		{"login", "rollback db1 db2"},
		{"login", "uninstall db1 db2 --yes"},
	} {
		for _, sig := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP} {
			t.Run(fmt.Sprint(c.line, ": ", sig), func(t *testing.T) {
				p := pair{w.as(t), h}
				fleet, output := p.startHeld(c.during, "--default-signal", c.line)
				fleet.Process.Signal(sig)
				if fleet.Wait() == nil {
					t.Errorf("fleet reports success: %s", output)
				}
				_, retry, _ := strings.Cut(output.String(), "to retry")
				isStillRunning := c.during == "command" && sig == syscall.SIGHUP
				if isStillRunning && !strings.Contains(c.line, "--json") && (!strings.Contains(retry, " db2 ") || strings.Contains(retry, "db1")) {
					t.Errorf("want a retry on db2 alone: %s", output)
				}
				p.wantStarted(1)
			})
		}
	}

	if orders := w.must("fleet", "order", "ls", "--jsonl"); orders != "" {
		t.Errorf("an interrupted command left orders: %s", orders)
	}

	t.Run("nohup", func(t *testing.T) {
		p := pair{w.as(t), h}
		fleet, output := p.startHeld("command", "--ignore-signal=HUP", "exec db1 db2 -- /srv/hold command")
		fleet.Process.Signal(syscall.SIGHUP)
		p.release()
		if err := fleet.Wait(); err != nil {
			t.Errorf("%v: %s", err, output)
		}
	})

	t.Run("a repeated run", func(t *testing.T) { pair{w.as(t), h}.followsRepeatedRun() })
	t.Run("an expired login", func(t *testing.T) { w.as(t).offersLoginToTypedCommand() })
}

// startHeld runs fleet with --parallel 1, and returns when the first machine is held. "signals" is an option of env(1).
func (p pair) startHeld(during, signals, line string) (*exec.Cmd, *lockedBuffer) {
	p.hold(during)
	ctx, cancel := context.WithTimeout(p.t.Context(), hangAfter)
	p.t.Cleanup(cancel)

	words := strings.Fields(line)
	fleet := exec.CommandContext(ctx, "env", append([]string{signals, "fleet", words[0], "--parallel", "1"}, words[1:]...)...)
	output := new(lockedBuffer)
	fleet.Env = p.env
	fleet.Stdout = output
	fleet.Stderr = output
	if err := fleet.Start(); err != nil {
		p.t.Fatal(err)
	}

	p.awaitFirst(output)
	return fleet, output
}

func (p pair) hold(during string) {
	p.sh(p.h, "root", ": >/srv/log; touch /srv/hold-"+during)
	p.t.Cleanup(p.release)
}

func (p pair) release() {
	p.sh(p.h, "root", "rm -f /srv/hold-*")
	p.nothing(p.h, "root", "pgrep -x hold")
}

func (p pair) started() int { return strings.Count(p.sh(p.h, "root", "cat /srv/log"), "\n") }

func (p pair) awaitFirst(output *lockedBuffer) {
	p.poll("the first machine", func() error {
		if p.started() == 0 {
			return fmt.Errorf("fleet printed %q", output)
		}
		return nil
	})
}

func (p pair) wantStarted(want int) {
	p.t.Helper()
	if got := p.started(); got != want {
		p.t.Errorf("%d machines have started, want %d", got, want)
	}
}

func (p pair) followsRepeatedRun() {
	const run = "fleet run db1 db2 --parallel 1 -- /srv/hold command"
	p.hold("command")
	shell := p.typingInto(exec.CommandContext(p.t.Context(), "bash", "--norc", "-i"))
	shell.answers("PS1='exit=$? '; "+run, "")
	p.awaitFirst(&shell.screen)
	shell.answers("\x03", "exit=130")
	if screen := shell.screen.String(); strings.Contains(screen, "dismiss") {
		p.t.Errorf("nothing has failed, but fleet offers to dismiss it: %s", screen)
	}
	shell.answers(run, "Follow that batch instead? [y/N]")
	shell.answers("", "nothing was submitted")

	follower := p.typingInto(exec.CommandContext(p.t.Context(), "bash", "--norc", "-i"))
	follower.answers(run+"; echo followed=$?", "Follow that batch instead? [y/N]")
	p.wantStarted(1)
	p.shell("fleet order ls --jsonl | wc -l", "2\n")
	p.fails(0, "paced separately", "run", "db1", "db2", "--parallel", "1", "--detach", "--", "/srv/hold", "command")
	p.release()
	follower.answers("y", "followed=0")
	p.shell("fleet order ls --jsonl | wc -l", "4\n")
}

func (w *world) offersLoginToTypedCommand() {
	w.startMux()
	w.expireLogin()
	shell := w.typingInto(exec.CommandContext(w.t.Context(), "bash", "--norc", "-i"))
	shell.answers("fleet ls --json; echo json=$?", "json=4")
	shell.answers("fleet ls >/dev/null; echo redirected=$?", "redirected=4")
	shell.answers("sh -c 'fleet ls; echo script=$?'", "script=4")
	shell.answers("fleet exec db1 -- true && fleet sessions --all; echo linked=$?", "linked=0")
	shell.answers("fleet ls; echo typed=$?", "log in again? [y/N]")
	shell.answers("y", "typed=0")
}
