//go:build integration

package e2e

import (
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

func TestBannerOfSlowLoginNeedsWatchingUser(t *testing.T) {
	t.Parallel()
	const banner = "Authorized use only"
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	w.install(h, "dana", "box")
	w.sh(h, "root", `echo `+banner+` >/etc/banner
printf '#!/bin/sh\nsleep 2; cat /home/dana/.ssh/authorized_keys\n' >/etc/ssh/slow; chmod 755 /etc/ssh/slow
printf 'Match User dana\nBanner /etc/banner\nAuthorizedKeysFile none\nAuthorizedKeysCommand /etc/ssh/slow\nAuthorizedKeysCommandUser root\n' >>/etc/ssh/sshd_config
systemctl restart ssh`)
	w.awaitSSHD(h, "22")

	if cron := w.run("fleet", "exec", "--no-mux", "box", "--", "true"); cron.exit != 0 || cron.err != "" {
		t.Errorf("want a silent success: %s", cron)
	}

	for flag, want := range map[string]bool{"--quiet=false": true, "-q": false} {
		at := w.atTerminal("exec", "--no-mux", "--all", flag, "--", "echo", "arrived")
		w.screen(&at.screen, "arrived")
		<-at.exit
		if got := at.screen.String(); strings.Contains(got, banner) != want {
			t.Errorf("%s: got %q, want banner = %v", flag, got, want)
		}
	}

	w.sh(h, "root", ": >/etc/ssh/slow")
	w.fails(255, banner, "exec", "--no-mux", "box", "--", "true")
}
