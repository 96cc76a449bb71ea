//go:build integration

package e2e

import (
	"errors"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

func TestOrderWaitsForReboot(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	w.install(h, "dana", "box")
	w.allowSudo(h)

	w.sh(h, "root", "shutdown -r +600")
	w.must("fleet", "order", "submit", "box", "--wait", "--", "true")
	w.sh(h, "root", "shutdown -r +10")
	w.must("fleet", "order", "submit", "box", "--id", "held", "--", "true")
	w.awaitHeldByShutdown("held")
	w.sh(h, "root", "shutdown -c")
	w.must("fleet", "order", "wait", "held", "--timeout", longTimeout)

	// Like a database, this service needs a while to stop, and the account's services end only after it. The test
	// decides how long that takes.
	w.sh(h, "root", `systemd-run -q -p After=user@$(id -u dana).service -p RemainAfterExit=yes -p TimeoutStopSec=infinity \
-p ExecStop='/bin/sh -c "until [ -e /run/flushed ]; do sleep 0.1; done"' true`)
	w.must("fleet", "order", "submit", "box", "--id", "long", "--", "sh", "-c", `trap "exit 0" TERM; sleep 1001`)
	w.waitForSleeps(h, 1001, 1)
	w.detach("box", `trap "sleep 0.3; touch terminated; exit" TERM; sleep 1002 & wait`)
	w.detach("box", `trap "" TERM; sleep 1002`)
	w.must("fleet", "exec", "box", "-t", "--detach", "--", "sh", "-c", `trap "" TERM; trap ": >hung-up; exit" HUP; sleep 1002 & wait`)
	w.waitForSleeps(h, 1002, 3)
	w.must("fleet", "order", "submit", "box", "--id", "reboot", "--wait", "--", "sudo", "systemctl", "reboot")
	w.must("fleet", "order", "submit", "box", "--id", "after", "--", "sh", "-c", `[ "$(systemctl is-system-running)" != stopping ]`)
	w.awaitHeldByShutdown("after")
	h.Exec(t.Context(), "root", "touch", "/run/flushed") // the reboot can end this command, so its result says nothing
	w.must("fleet", "order", "wait", "after", "--timeout", longTimeout)
	w.wantCutOff("long", wire.OrderShutDown)
	w.sh(h, "dana", "cd; ls terminated hung-up")
	w.poll("three sessions that the shutdown has ended", func() error {
		if r := w.run("fleet", "sessions", "box"); strings.Count(r.out, "' (shutdown)") != 3 {
			return errors.New(r.String())
		}
		return nil
	})
}

// awaitHeldByShutdown waits until the plane names the shutdown as the reason why an order waits.
func (w *world) awaitHeldByShutdown(order string) {
	w.t.Helper()
	w.poll("a reason for waiting", func() error {
		if r := w.run("fleet", "order", "show", order, "--json"); !strings.Contains(r.out, wire.OrderShuttingDown) {
			return errors.New(r.String())
		}
		return nil
	})
}

func TestOrdersStartInSpiteOfFailedProbe(t *testing.T) { // R15, R30
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	w.install(h, "dana", "box")
	w.sh(h, "dana", "chmod 0 "+dataGlob+"/current/fleet-probe-host && XDG_RUNTIME_DIR=/run/user/$(id -u) systemctl --user restart fleet-agent")

	w.poll("the blocker", func() error {
		if out := w.must("fleet", "show", "box"); !strings.Contains(out, "probe_failed") {
			return errors.New(out)
		}
		return nil
	})

	w.must("fleet", "order", "submit", "box", "--id", "repair", "--", "sh", "-c", "chmod 755 "+dataGlob+"/current/fleet-probe-host")
	w.must("fleet", "order", "wait", "repair", "--timeout", longTimeout)
	w.must("fleet", "wait", "box", "--for", "ready", "--timeout", longTimeout)
}

func TestOrdersGetLoginOfEnrollment(t *testing.T) {
	t.Parallel()
	for name, spec := range map[string]lab.HostSpec{"systemd": {}, "plain": {NoSystemd: true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			h := w.host(spec)
			w.carry(h, "dana")
			w.sh(h, "dana", "cat ~/.ssh/authorized_keys >~/people")
			e := w.enrollAfter("umask 027; ulimit -Sn 777; export PATH=/opt/tools:$PATH TOKEN=secret", h, "dana", "--signers", "~/people")
			w.must("fleet", "approve", w.enrollStatus(h, "dana", "waiting").Code, "--yes", "--name", "box")
			if err := <-e.done; err != nil {
				t.Fatalf("unexpected error: %v, %v", err, w.sh(h, "dana", "cat enroll.err"))
			}

			audience := w.sh(h, "dana", dataGlob+"/current/agentd id --audience")
			w.must("fleet", "host", "audience", "box", strings.TrimSpace(audience))
			seen := func() string {
				w.must("fleet", "order", "submit", "box", "--wait", "--", "sh", "-c", `echo $(umask) $(ulimit -Sn) ${PATH%%:*} ${TOKEN-none} >seen`)
				return w.sh(h, "dana", "cat seen")
			}

			if got := seen(); got != "0027 777 /opt/tools none\n" {
				t.Errorf("want the umask, the limit and the path of the shell, and not its secret, got %s", got)
			}
			if !spec.NoSystemd {
				return
			}

			// A machine that an older agent has enrolled has no saved login.
			w.damageBeyondRepair(h, dataGlob, "login.json", "rm login.json")
			if got := seen(); !strings.HasPrefix(got, "0027 ") {
				t.Errorf("want the umask of the shell that started the agent, got %s", got)
			}
		})
	}
}
