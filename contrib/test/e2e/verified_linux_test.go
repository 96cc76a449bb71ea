//go:build integration

package e2e

import (
	"errors"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

// The firewall is a service that takes longer to start than the soak lasts.
func TestFirewallThatLoadsLateInBootIsUndone(t *testing.T) { // R47
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{NetAdmin: true})
	w.install(h, "dana", "kiosk")
	w.allowSudo(h)
	w.withoutSSH("kiosk")
	w.sh(h, "root", `echo 'add table inet f; add chain inet f out { type filter hook output priority 0; }; add rule inet f out tcp flags syn drop' >/etc/rules
		printf '%s\n' '[Service]' Type=oneshot 'ExecStart=sleep 6' 'ExecStart=nft -f /etc/rules' '[Install]' WantedBy=multi-user.target >/etc/systemd/system/firewall.service`)

	back := w.saveScript("back.sh", `sudo systemctl disable -q firewall; sudo nft delete table inet f; true`)
	w.fails(1, "undone, because", "run", "kiosk", "--reboot", "--undo", back, "--within", "60s", "--soak", "1s", "--",
		"sudo", "systemctl", "enable", "-q", "firewall")
	w.awaitCheckIn("kiosk")
}

func TestRebootWaitsForProgramThatBlocksShutdowns(t *testing.T) { // R47
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	w.install(h, "dana", "till")
	w.allowSudo(h)
	w.withoutSSH("till")
	w.sh(h, "root", `systemd-run -q --unit sale systemd-inhibit --what=shutdown --who="Zoë's till" sh -c 'touch /tmp/selling; sleep 1000'
		until [ -e /tmp/selling ]; do sleep 0.1; done`)
	w.must("fleet", "run", "till", "--id", "patch", "--detach", "--reboot", "--soak", "0", "--", "true")

	printOutput := dataGlob + "/current/agentd output " + w.order("till/patch").ID + " 2>&1; true"
	w.poll("the name of the program", func() error {
		if output := w.sh(h, "dana", printOutput); !strings.Contains(output, "Zoë's till") {
			return errors.New(output)
		}
		return nil
	})

	if h.Boots() != 1 {
		t.Fatal("the machine has rebooted during the sale")
	}

	h.Exec(t.Context(), "root", "systemctl", "stop", "--no-block", "sale") // the reboot can overtake the answer
	w.must("fleet", "order", "wait", "patch", "--timeout", longTimeout)
	if h.Boots() != 2 {
		t.Errorf("the machine has booted %d times", h.Boots())
	}
}

func TestChangeThatCutsOnlyDepotSucceedsWithWarning(t *testing.T) { // R47
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{NetAdmin: true})
	w.install(h, "dana", "kiosk")
	w.allowSudo(h)
	w.withoutSSH("kiosk")

	const rule = "add table inet f; add chain inet f out { type filter hook output priority 0; }; add rule inet f out tcp dport 8444 reject with tcp reset"
	for _, c := range []struct{ id, script, warning string }{
		{"harmless", "true", ""},
		{"firewall", "sudo nft '" + rule + "'", wire.WarningDepotUnreachable},
	} {
		w.must("fleet", "run", "kiosk", "--id", c.id, "--detach", "--within", longTimeout, "--", "sh", "-c", c.script)
		r := w.run("fleet", "order", "wait", "kiosk/"+c.id, "--timeout", longTimeout)
		if o := w.order("kiosk/" + c.id); r.exit != 0 || o.Warning != c.warning || strings.Contains(r.err, "depot") != (c.warning != "") {
			t.Errorf("%s: the warning is %q, want %q: %s", c.id, o.Warning, c.warning, r)
		}
	}
}
