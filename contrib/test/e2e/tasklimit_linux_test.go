//go:build integration

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

// forkForever starts `sleep 1011` until it is refused, and then takes every task that becomes free.
const forkForever = `exec perl -e 'for (;;) { my $child = fork; defined $child or select undef, undef, undef, 0.05; exec "sleep", 1011 if $child eq "0" }'`

// A lab host cannot enforce TasksMax, so this test uses the account's limit. The kernel counts an account's tasks across
// all lab hosts, so the account needs its own uid.
func TestJobAtTaskLimitRunsUntilUserStopsIt(t *testing.T) { // R34
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana", UID: 2934}}})
	w.allowSudo(h)
	w.install(h, "dana", "box", "--scope", "system")
	w.onService(h, serviceScopes[1], `mkdir -p $unit.d; printf '[Service]\nLimitNPROC=400\n' >$unit.d/zz.conf; ctl daemon-reload; ctl restart $name`)
	const atLimit = "[ $(ps -Lu dana --no-headers | wc -l) -ge 400 ] || echo tasks are left"

	t.Log("an order can be cancelled")
	w.must("fleet", "order", "submit", "box", "--id", "hog", "--", "sh", "-c", forkForever)
	w.nothing(h, "root", atLimit)
	w.must("fleet", "order", "cancel", "--running", "hog")
	w.wantCutOff("hog", wire.OrderStopped)
	w.waitForSleeps(h, 1011, 0)

	t.Log("a command that cannot start says how to stop a session")
	hog := w.detach("box", forkForever)
	w.nothing(h, "root", atLimit)
	w.poll("the hint", func() error { // a task can be free for a moment
		if r := w.run("fleet", "exec", "box", "--", "true"); !strings.Contains(r.err, "fleet sessions box") {
			return fmt.Errorf("got %s", r)
		}
		return nil
	})
	w.must("fleet", "sessions", "box")
	w.must("fleet", "kill", "box", hog.ID)
	w.waitForSleeps(h, 1011, 0)

	w.onService(h, serviceScopes[1], `ctl show $name | grep -x NRestarts=0`)

	t.Log("a command that exits at the limit keeps its workers")
	w.must("fleet", "exec", "box", "--", "perl", "-e", `while (defined($child = fork)) { $child or exec "sleep", 1012 }`)
	w.poll("the workers", func() error {
		if n := w.sleeps(h, 1012); n < 300 {
			return fmt.Errorf("want at least 300, found %d", n)
		}
		return nil
	})
}
