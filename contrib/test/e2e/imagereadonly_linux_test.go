//go:build integration

package e2e

import (
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// mountAtBoot makes a host run a command early in each boot.
func (w imageWorld) mountAtBoot(h *lab.Host, command string) *lab.Host {
	w.sh(h, "root", `printf '%s\n' [Unit] DefaultDependencies=no After=local-fs.target Before=sysinit.target [Install] WantedBy=sysinit.target \
		[Service] Type=oneshot RemainAfterExit=yes 'ExecStart=sh -ec "`+command+`"' >/etc/systemd/system/mounts.service; systemctl enable mounts`)
	return h
}

func TestImageWithReadOnlySystemJoinsAndReturns(t *testing.T) { // R7
	t.Parallel()
	w := newImageWorld(t)
	sealed := w.boot(w.mountAtBoot(w.flash("sealed", "SN-1"), "for d in /etc /usr /opt /root; do mount --bind $$d $$d; mount -o remount,ro,bind $$d; done"))
	w.boot(w.mountAtBoot(w.flash("forgetful", "SN-2"), "mkdir -p /var/lib/fleet-agent; mount -t tmpfs -o mode=755 ram /var/lib/fleet-agent"))
	w.sh(sealed, "root", "test ! -w /etc")
	w.awaitWaiting("SN-1", "SN-2")

	said := w.approves("--from", w.file("devices.csv", "serial,name\nSN-1,till\nSN-2,ram\n"))
	if !strings.Contains(said, "approved again: ram\n") {
		t.Errorf("want a warning for ram alone: %s", said)
	}

	w.nothing(sealed, "root", "ls -d "+firstBootDir+" 2>/dev/null")
	w.boot(sealed)
	w.must("fleet", "order", "submit", "till", "--wait", "--", "test", "!", "-w", "/etc")
	w.nothing(sealed, "root", "systemctl list-units --no-legend --state=failed,activating 'fleet-*'")
}
