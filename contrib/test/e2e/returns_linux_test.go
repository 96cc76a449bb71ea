//go:build integration

package e2e

import (
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/plugins/logind"
)

// userUnit is a world whose machine "box" is a user unit of dana.
type userUnit struct {
	*world
	h *lab.Host
}

func TestUserUnitOutlivesChangesToItsAccount(t *testing.T) { // R29
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana", UID: 2001}, {Name: "erin", NoLinger: true}}})
	w.sh(h, "root", "systemctl stop cron") // the test runs the line itself
	if r := w.run("fleet", w.installArgs(h, "dana", "box")...); r.exit != 0 || !strings.Contains(r.err, osservice.ReviveNote) {
		t.Fatalf("got %s, want an install that mentions its crontab line", r)
	}

	t.Run("nothing to repair", func(t *testing.T) { w.as(t).sh(h, "root", runCronLine) })
	t.Run("killed manager", func(t *testing.T) { userUnit{w.as(t), h}.returnsAfterKill() })
	t.Run("late home", func(t *testing.T) { userUnit{w.as(t), h}.startsAfterLateMount() })
	t.Run("stopped unit", func(t *testing.T) { userUnit{w.as(t), h}.staysStopped() })
	t.Run("moved home and new shell", func(t *testing.T) { userUnit{w.as(t), h}.followsAccount() })
	t.Run("deleted line", func(t *testing.T) { userUnit{w.as(t), h}.keepsLineDeleted() })
	t.Run("locked home", func(t *testing.T) { userUnit{w.as(t), h}.sparesLockedHome() })
}

const (
	agentIsGone = "pgrep -u dana -x agentd"
	agentRuns   = "pgrep -u dana -x agentd >/dev/null || echo no agent"
	stopManager = "loginctl terminate-user dana; systemctl stop user@2001"
)

// runCronLine runs the command of dana's crontab outside any login, as cron does. A crontab can set HOME.
const runCronLine = `crontab -l -u dana | cut -d' ' -f6- >/run/line; chmod 644 /run/line
systemd-run -q --wait --uid dana env HOME=/tmp sh /run/line`

func (u userUnit) returnsAfterKill() {
	u.nothing(u.h, "root", "loginctl --no-legend list-sessions")
	u.sh(u.h, "root", "systemctl kill --kill-who=main -s KILL user@2001")
	u.nothing(u.h, "root", agentIsGone+"; systemctl -q is-failed user@2001 || echo not failed")
	u.nothing(u.h, "root", runCronLine+"; "+agentRuns) // logind ignores the request for ten seconds after a logout
}

func (u userUnit) startsAfterLateMount() {
	u.sh(u.h, "root", stopManager)
	u.nothing(u.h, "root", agentIsGone)
	u.sh(u.h, "root", "mount -t tmpfs -o mode=555 none /home/dana; systemctl start user@2001; umount -l /home/dana")
	u.sh(u.h, "root", runCronLine)
	u.nothing(u.h, "root", agentRuns)
}

func (u userUnit) staysStopped() {
	const systemctl = "XDG_RUNTIME_DIR=/run/user/2001 systemctl --user "
	u.sh(u.h, "dana", systemctl+"stop fleet-agent")
	u.sh(u.h, "root", runCronLine)
	if state := u.sh(u.h, "dana", systemctl+"is-active fleet-agent || true"); strings.TrimSpace(state) != "inactive" {
		u.t.Errorf("the crontab line left a stopped unit %s", state)
	}
}

func (u userUnit) followsAccount() {
	u.sh(u.h, "root", stopManager)
	u.nothing(u.h, "root", "pgrep -u dana")
	u.sh(u.h, "root", `crontab -l -u dana | sed 's|^\*/5|*/7|; s/exit 0/exit/' | crontab -u dana -`) // an outdated command
	u.sh(u.h, "root", `cp -a /home/dana /srv/dana; mount -t tmpfs -o mode=555 none /home/dana
usermod -d /srv/dana -s /bin/dash dana; systemctl start user@2001`)

	u.must("fleet", "order", "submit", "box", "--wait", "--timeout", longTimeout, "--", "sh", "-c", `echo "$HOME $SHELL" >seen`)
	if seen := u.sh(u.h, "root", "cat /srv/dana/seen"); seen != "/srv/dana /bin/dash\n" {
		u.t.Errorf("an order has the home and shell %q, want the new ones", seen)
	}

	u.install(u.h, "dana", "box")
	u.must("fleet", "exec", "-n", "box", "--", "true")
	if table := u.sh(u.h, "root", "crontab -l -u dana"); !strings.HasPrefix(table, "*/7 ") || strings.Contains(table, "exit;") {
		u.t.Errorf("got the crontab %q, want the user's schedule with the current command", table)
	}
}

func (u userUnit) keepsLineDeleted() {
	u.sh(u.h, "root", "crontab -r -u dana")
	u.install(u.h, "dana", "box")
	u.nothing(u.h, "root", "crontab -l -u dana 2>/dev/null")
}

// sparesLockedHome lets a FUSE mount stand for gocryptfs.
func (u userUnit) sparesLockedHome() {
	u.sh(u.h, "root", `[ -e /dev/fuse ] || mknod -m 666 /dev/fuse c 10 229; cp -a /home/erin /srv/erin
systemd-run -q -p Type=forking bindfs -o subtype=gocryptfs,nonempty /srv/erin /home/erin`)

	if r := u.run("fleet", u.installArgs(u.h, "erin", "locked")...); r.exit != 0 || !strings.Contains(r.err, logind.LockedHomeDetail) {
		u.t.Errorf("got %s, want an install that says when the agent runs", r)
	}
	u.nothing(u.h, "root", "ls /var/lib/systemd/linger | grep erin")

	u.startMux() // its connection keeps erin logged in
	u.must("fleet", "probe", "locked")
	if b := wire.FindBlocker(u.show("locked").Readiness.Blockers, wire.CodeLingerDisabled); b == nil || b.Severity != wire.SeverityWarn {
		u.t.Errorf("got the blocker %+v, want a warning", b)
	}

	u.must("fleet", "uninstall", "locked")
	u.nothing(u.h, "root", "crontab -l -u erin 2>/dev/null")
}
