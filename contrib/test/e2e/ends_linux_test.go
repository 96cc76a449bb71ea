//go:build integration

package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/core/protocol/wire"
)

// scattered starts `sleep N` four times: below timeout, in a POSIX session of its own, as an orphan, and in the
// foreground.
func scattered(n int) string {
	return fmt.Sprintf(`timeout 1h sleep %[1]d & setsid sleep %[1]d & (setsid sleep %[1]d &); sleep %[1]d`, n)
}

// waitForSleeps waits until exactly `want` processes of the host run `sleep N`.
func (w *world) waitForSleeps(h *lab.Host, n, want int) {
	w.t.Helper()
	w.poll(fmt.Sprintf("%d times sleep %d", want, n), func() error {
		if got := w.sleeps(h, n); got != want {
			return fmt.Errorf("there are %d", got)
		}
		return nil
	})
}

func (w *world) sleeps(h *lab.Host, n int) int {
	w.t.Helper()
	return len(strings.Fields(w.sh(h, "root", fmt.Sprintf("pgrep -xf 'sleep %d'; true", n))))
}

// waitForSession returns the first session of the machine "box" that is() accepts.
func (w *world) waitForSession(what string, is func(wire.Session) bool) (found wire.Session) {
	w.t.Helper()
	w.poll(what, func() error {
		r := w.run("fleet", "sessions", "box", "--json")
		var list wire.Sessions
		if err := json.Unmarshal([]byte(r.out), &list); err != nil {
			return errors.New(r.String())
		}
		for _, found = range list.Sessions {
			if is(found) {
				return nil
			}
		}
		return errors.New(r.out)
	})

	return found
}

func (w *world) waitForEnd(id string) wire.Session {
	w.t.Helper()
	return w.waitForSession("the end of "+id, func(s wire.Session) bool { return s.ID == id && s.Exit != nil })
}

func (w *world) sessionOfOrder(order string) wire.Session {
	w.t.Helper()
	return w.waitForSession("the session of "+order, func(s wire.Session) bool { return s.OrderID == order && s.PID != 0 })
}

// wantCutOff waits for an order, which must fail because it was cut off with this cause.
func (w *world) wantCutOff(order, cause string) {
	w.t.Helper()
	r := w.run("fleet", "order", "wait", order, "--timeout", longTimeout, "--json")
	if r.exit == 0 || !strings.Contains(r.out, `"code": "`+cause+`"`) {
		w.t.Errorf("want order %s to fail with the code %s, got %s", order, cause, r)
	}
	w.waitForSession("the cause "+cause, func(s wire.Session) bool { return s.OrderID == order && s.CutOffReason == cause })
}

func (w *world) allowSudo(h *lab.Host) {
	w.t.Helper()
	w.sh(h, "root", `echo "dana ALL=(ALL) NOPASSWD: ALL" >/etc/sudoers.d/dana`)
}

// checkWholeJobEnds checks what holds with and without a cgroup.
func (w *world) checkWholeJobEnds(h *lab.Host) {
	w.t.Helper()
	// This process must outlive its command and all later sessions.
	w.must("fleet", "exec", "box", "--", "sh", "-c", "setsid sleep 1000 >/dev/null 2>&1 &")

	w.must("fleet", "order", "submit", "box", "--id", "limit", "--timeout", "3s", "--", "sh", "-c", `trap "exit 0" TERM; `+scattered(1001))
	w.wantCutOff("limit", wire.OrderTimedOut)
	if n := w.sleeps(h, 1001); n != 0 {
		w.t.Errorf("%d processes have outlived the time limit", n)
	}

	w.must("fleet", "order", "submit", "box", "--id", "kill", "--", "sh", "-c", scattered(1002))
	w.waitForSleeps(h, 1002, 4)
	session := w.sessionOfOrder("kill").ID
	w.must("fleet", "kill", "box", session, "-s", "STOP")
	w.must("fleet", "kill", "box", session, "-s", "INT") // the shell's background processes ignore SIGINT
	w.wantCutOff("kill", wire.OrderKilled)
	if n := w.sleeps(h, 1002); n != 0 {
		w.t.Errorf("%d processes have outlived fleet kill", n)
	}
	if n := w.sleeps(h, 1000); n != 1 {
		w.t.Errorf("want the background process of an earlier session, found %d", n)
	}
}

const sessionCgroups = `find /sys/fs/cgroup -type d -path '*/fleet-agent.service/*'`

func TestJobEndsWithItsCgroup(t *testing.T) { // R34
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	w.install(h, "dana", "box")
	w.allowSudo(h)
	w.checkWholeJobEnds(h)

	root := w.detach("box", `sudo sh -c 'sleep 1003; true'`)
	w.waitForSleeps(h, 1003, 1)
	if out := w.sh(h, "root", "cat /proc/$(pgrep -xf 'sleep 1003')/cgroup"); !strings.Contains(out, "/fleet-agent.service/"+root.ID+"\n") {
		t.Errorf("the command has no cgroup of its own: %s", out)
	}
	// systemd can start the unit again while a cgroup below it has processes.
	for _, restart := range []string{"restart", "stop", "start", "kill --kill-whom=main -s KILL"} {
		w.sh(h, "dana", "XDG_RUNTIME_DIR=/run/user/$(id -u) systemctl --user "+restart+" fleet-agent")
	}
	w.waitForSession("the running session", func(s wire.Session) bool { return s.ID == root.ID && s.State == wire.SessionRunning })
	w.must("fleet", "kill", "box", root.ID, "-s", "KILL")
	if s := w.waitForEnd(root.ID); s.CutOffReason != wire.OrderKilled || w.sleeps(h, 1003) != 0 {
		t.Errorf("want the end of root's process, got %+v", s)
	}

	// The order's processes end with a session host that is killed.
	w.must("fleet", "order", "submit", "box", "--id", "host", "--", "sh", "-c", scattered(1004))
	w.waitForSleeps(h, 1004, 4)
	w.sh(h, "dana", "kill -KILL $(cat "+dataGlob+"/sessions/"+w.sessionOfOrder("host").ID+"/lock)")
	w.waitForSleeps(h, 1004, 0)

	w.sh(h, "dana", "kill $(pgrep -xf 'sleep 1000')")
	w.nothing(h, "root", sessionCgroups)
}

func TestJobEndsWithoutCgroup(t *testing.T) { // R34
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{NoSystemd: true})
	w.install(h, "dana", "box")
	w.allowSudo(h)
	w.checkWholeJobEnds(h)

	// The account cannot signal root's process, so the order runs on and keeps an --alone order waiting.
	w.must("fleet", "order", "submit", "box", "--id", "root", "--", "sudo", "sh", "-c", "sleep 1003; true")
	w.waitForSleeps(h, 1003, 1)
	w.must("fleet", "kill", "box", w.sessionOfOrder("root").ID, "-s", "KILL")
	w.must("fleet", "order", "submit", "box", "--id", "alone", "--alone", "--", "sh", "-c", "! pgrep -xf 'sleep 1003'")
	w.waitForSession("survivors", func(s wire.Session) bool { return s.OrderID == "root" && s.HasSurvivors })
	w.poll("the order to say so", func() error {
		if r := w.run("fleet", "order", "show", "root", "--json"); !strings.Contains(r.out, `"code": "`+wire.OrderSurvivors+`"`) {
			return errors.New(r.String())
		}
		return nil
	})
	w.sh(h, "root", "kill $(pgrep -xf 'sleep 1003')")
	w.wantCutOff("root", wire.OrderKilled)
	w.must("fleet", "order", "wait", "alone")

	// An agent that a command has started is not part of the command's job.
	starter := w.detach("box", "until [ -e go ]; do sleep 0.1; done; sh "+dataGlob+"/service/fleet-agent.sh restart; sleep 1005")
	w.sh(h, "dana", "touch go") // the restart must not cut off the answer to fleet exec
	w.waitForSleeps(h, 1005, 1)
	w.waitForSession("the new agent", func(s wire.Session) bool { return s.ID == starter.ID })
	w.detach("box", "sleep 1006")
	w.waitForSleeps(h, 1006, 1)
	w.must("fleet", "kill", "box", starter.ID, "-s", "KILL")
	w.waitForEnd(starter.ID)
	if n := w.sleeps(h, 1006); n != 1 {
		t.Errorf("want the process of the other session, found %d", n)
	}
}

// A rollback does not wait for sessions, so each agent meets a session host of the other version. Only the released
// fleet starts a session on an agent that is too old.
func TestJobsOutliveRollbacks(t *testing.T) { // R4, R34
	t.Parallel()
	released.Each(t, released.All, func(t *testing.T, release released.Release) {
		t.Parallel()
		lab.Need(t)
		before := newWorldOf(t, release.Need(t).Bin)
		before.env = append(before.env, "FLEET_UPDATES=never")
		h := before.host(lab.HostSpec{})
		before.install(h, "dana", "box")
		w := before.upgradePlane()
		w.must("fleet", "update", "box")
		inCgroup := w.detach("box", scattered(1001))
		w.waitForSleeps(h, 1001, 4)

		before.must("fleet", "rollback", "box")
		w.sh(h, "dana", "XDG_RUNTIME_DIR=/run/user/$(id -u) systemctl --user restart fleet-agent")
		onOldHost := before.detach("box", `trap "exit 0" TERM; sleep 1002`)
		w.waitForSleeps(h, 1002, 1)
		before.must("fleet", "kill", "box", inCgroup.ID)
		w.waitForSleeps(h, 1001, 0)

		w.must("fleet", "rollback", "box", "--forward")
		w.must("fleet", "kill", "box", onOldHost.ID)
		if s := w.waitForEnd(onOldHost.ID); s.Exit.Code != 0 || s.CutOffReason != wire.OrderKilled {
			t.Errorf("want the exit code 0 and the cause, got %+v", s)
		}
		w.nothing(h, "root", sessionCgroups)
	})
}
