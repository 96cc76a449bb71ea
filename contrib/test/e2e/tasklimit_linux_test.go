//go:build integration

package e2e

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

// forkForever starts `sleep N` until it is refused, and then takes every task that becomes free.
func forkForever(n int) string {
	return fmt.Sprintf(`exec perl -e 'for (;;) { my $child = fork; defined $child or select undef, undef, undef, 0.05; exec "sleep", %d if $child eq "0" }'`, n)
}

// withTaskLimit returns a world whose machine "box" allows 400 tasks. A lab host cannot enforce TasksMax, so this is the
// account's limit. The kernel counts an account's tasks across all lab hosts, so each test needs its own uid.
func withTaskLimit(t *testing.T, uid int) (*world, *lab.Host) {
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana", UID: uid}}})
	w.allowSudo(h)
	w.install(h, "dana", "box", "--scope", "system")
	w.onService(h, serviceScopes[1], `mkdir -p $unit.d; printf '[Service]\nLimitNPROC=400\n' >$unit.d/zz.conf; ctl daemon-reload; ctl restart $name`)
	return w, h
}

func TestRunawayJobCannotBlockAgent(t *testing.T) { // R34
	t.Parallel()
	w, h := withTaskLimit(t, 2934)
	w.detach("box", "for i in $(seq 20); do sleep 1010 & done; wait")
	w.waitForSleeps(h, 1010, 20)

	t.Log("the agent restarts while a job holds every task")
	runaway := w.detach("box", forkForever(1011))
	w.nothing(h, "root", "[ $(ps -Lu dana --no-headers | wc -l) -ge 395 ] || echo tasks are left")
	w.onService(h, serviceScopes[1], "ctl restart --no-block $name")
	w.waitForSleeps(h, 1011, 0)
	if s := w.waitForEnd(runaway.ID); s.CutOff != wire.OrderTaskLimit {
		t.Errorf("want the cause %s, got %+v", wire.OrderTaskLimit, s)
	}

	t.Log("a shell exits when it cannot fork, and leaves its children")
	w.must("fleet", "order", "submit", "box", "--id", "shell", "--", "sh", "-c", "while :; do sleep 1012 & done")
	w.wantCutOff("shell", wire.OrderTaskLimit)
	w.fails(143, "used up the limit", "exec", "box", "--", "perl", "-e", `while (defined($child = fork)) { $child or exec "sleep", 1012 }`) // it exits with 0
	w.waitForSleeps(h, 1012, 0)

	t.Log("an order still runs its undo")
	r := w.fails(143, "the script used up the limit on processes and threads", "run", "box",
		"--script", w.saveScript("change.sh", forkForever(1013)), "--undo", w.saveScript("back.sh", "echo back"))
	if !strings.Contains(r.out, "back\n") {
		t.Errorf("want the output of the undo, got %s", r)
	}
	if n := w.sleeps(h, 1010); n != 20 {
		t.Errorf("want the 20 workers of the other job, found %d", n)
	}
}

func TestDaemonThatLeavesZombiesIsKilled(t *testing.T) { // R34
	tier.BeforeRelease(t) // it waits for over a minute
	t.Parallel()
	w, h := withTaskLimit(t, 2935)
	w.must("fleet", "exec", "box", "--", "sh", "-c",
		`mkfifo go; setsid perl -e 'open F, "go"; while (defined($child = fork)) { $child or exit } sleep' >/dev/null 2>&1 &`)
	w.sh(h, "dana", "echo >~/go")
	w.poll("the agent's warning", func() error {
		if log := w.sh(h, "root", "cat /var/lib/fleet-agent/dana/log/agentd.log"); !strings.Contains(log, "killed a session's processes") {
			return errors.New(log)
		}
		return nil
	})
	w.nothing(h, "root", "pgrep -u dana perl")
	w.must("fleet", "exec", "box", "--", "true")
}
