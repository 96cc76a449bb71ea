//go:build integration

package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/tier"
)

// failingSystemctl fails the call whose number is in /run/countdown. It counts only calls that change something.
const failingSystemctl = `#!/bin/sh
case $1 in show | cat | reset-failed) exec /usr/bin/systemctl "$@" ;; esac
left=$(($(cat /run/countdown) - 1))
echo $left >/run/countdown
[ $left = 0 ] || exec /usr/bin/systemctl "$@"
echo "failed on purpose" >&2
exit 1
`

// TestFailedSetupLeavesServerRunning moves a server behind nginx and back, and fails each step of both moves in turn.
func TestFailedSetupLeavesServerRunning(t *testing.T) {
	tier.BeforeRelease(t)
	t.Parallel()
	if _, err := os.Stat("/etc/nginx/modules-enabled/50-mod-stream.conf"); err != nil {
		t.Skip("nginx with libnginx-mod-stream is not installed")
	}
	w := newWorld(t)
	kiosk := w.host(lab.HostSpec{Name: "kiosk"})
	server := w.freshServer(lab.HostSpec{From: []string{"kiosk"}})
	w.sh(server, "root",
		"echo "+server.Addr()+" depot.test >>/etc/hosts; rm -f /etc/init.d/nginx; systemctl unmask nginx; systemctl disable nginx; mkdir /opt/faulty")
	if err := os.WriteFile(server.Root()+"/opt/faulty/systemctl", []byte(failingSystemctl), 0o755); err != nil {
		t.Fatal(err)
	}
	plane := "https://" + server.Addr()
	w.setup(server, 0, "created in", "--url "+plane)
	laptop, invite := w.freshLaptop(server)
	laptop.must("fleet", "login", "--invite-file", invite, "--new-team", laptop.dir+"/fleet-team")
	laptop.install(kiosk, "dana", "kiosk")

	const layout = `systemctl is-active planed depotd nginx; systemctl is-enabled nginx
grep -rs . /etc/systemd/system/planed.service.d /etc/systemd/system/nginx.service.d /etc/fleet-depot/settings /etc/nginx/modules-enabled | sort`
	for _, depot := range []string{"https://depot.test", plane + ":8444"} {
		before, failures := w.sh(server, "root", layout), 0
		for step := 1; ; step++ {
			out := w.sh(server, "root",
				fmt.Sprintf("cd /root; echo %d >/run/countdown; PATH=/opt/faulty:$PATH planed setup --depot-url %s 2>&1; echo exit $?.", step, depot))
			w.sh(kiosk, "root", "curl -fsk -m 60 --retry 5 --retry-all-errors "+plane+"/healthz")
			after := w.sh(server, "root", layout)
			if strings.Contains(out, "exit 0.") {
				break
			}

			failures++
			// Once both services work at the new addresses, a failure of the backup's timer is no reason to move them back.
			hasMoved := strings.Contains(out, "forwards port 443") || (strings.Contains(out, "moved from") && !strings.Contains(out, "restored the previous"))
			if hasMoved {
				break
			}
			if after != before {
				t.Fatalf("step %d of the move to %s failed:\n%s\nthe server now has:\n%s\nwant:\n%s", step, depot, out, after, before)
			}
		}

		if failures < 8 {
			t.Errorf("only %d steps of the move to %s failed; does the test still intercept systemctl?", failures, depot)
		}

		w.setup(server, 0, "already running at "+depot, "--depot-url "+depot)
		laptop.must("fleet", "restart", "kiosk") // the agent would otherwise back off for minutes after so many outages
		laptop.must("fleet", "order", "submit", "kiosk", "--wait", "--", "true")
	}

	w.nothing(server, "root", "find /etc /usr/local -xdev -name '.*.previous'")
}

func TestFapolicydIsNamedWithItsRule(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	test := []string{"test", "dana@" + h.Addr(), "-i", w.lab.KeyPath(), "--fingerprint", w.fingerprint(h)}
	if r := w.run("fleet", test...); strings.Contains(r.out+r.err, "fapolicyd") {
		t.Errorf("fleet test names fapolicyd on a host without it: %s", r)
	}
	w.sh(h, "root", "touch /run/fapolicyd.pid")
	w.shows("allow perm=any all : dir=/home/dana/", test...)
	w.sh(h, "root", "rm /run/fapolicyd.pid; systemd-run --unit fapolicyd sleep infinity") // version 2 hides its PID file
	w.shows("allow perm=any all : dir=/home/dana/", test...)
}
