//go:build integration

package e2e

import (
	"errors"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// TestMinimalServer uses a server without polkit and cron, whose sudo-rs wants a password from mo.
func TestMinimalServer(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	if !lab.HasDebian13(t) {
		t.Skip("there is no Debian 13 system (run: contrib/setup.sh test)")
	}

	h := w.host(lab.HostSpec{Debian13: true, Accounts: administrators})
	w.allowSudo(h)
	w.sh(h, "root", "sudo -V 2>&1 | grep sudo-rs && echo 'mo:"+sudoPassword+"' | chpasswd && echo 'mo ALL=(ALL) ALL' >/etc/sudoers.d/mo")
	t.Run("tools elsewhere", func(t *testing.T) {
		w.sh(h, "root", "mv /usr/bin/find /usr/local/bin/")
		w.as(t).fails(9, `has no "find"`, w.installArgs(h, "dana", "root", "--sudo", "--yes")...)
		w.sh(h, "root", "mv /usr/local/bin/find /usr/bin/")
	})

	t.Run("lingering", func(t *testing.T) { w.as(t).checkLingering(h) })
	t.Run("join script", func(t *testing.T) { w.as(t).checkJoinLingers(h) })
	t.Run("reboot", func(t *testing.T) { w.as(t).checkStrandingReboot(h) })
}

func (w *world) checkLingering(h *lab.Host) {
	const fix = "sudo loginctl enable-linger mo"
	install := append([]string{"install", "--name", "box", "--fingerprint", w.fingerprint(h)}, w.dest(h, "mo")...)
	if r := w.run("fleet", install...); r.exit != 9 || !strings.HasSuffix(r.err, fix+"\n") {
		w.t.Errorf("want a failed install that ends with the fix, got %s", r)
	}
	w.fails(0, fix, "exec", "box", "--detach", "--", "true")
	w.fails(0, fix, "exec", "box", "--", "true")

	terminal := w.typing(install...)
	terminal.shows("must enable lingering")
	terminal.shows("(yes/no)? ")
	terminal.answers("yes", "sudo password for mo@")
	terminal.answers(sudoPassword, "box  present")
	if err := terminal.cmd.Wait(); err != nil || strings.Contains(terminal.screen.String(), fix) {
		w.t.Errorf("got error %v, %s; want no error and no advice on lingering", err, terminal.screen.String())
	}
	w.sh(h, "root", "test -e /var/lib/systemd/linger/mo")
	if r := w.run("fleet", "exec", "box", "--", "true"); r.exit != 0 || r.err != "" {
		w.t.Errorf("want no warning, got %s", r)
	}
}

// checkJoinLingers runs a bundle for mo's agent, first with a sudo that wants a password, and then with one that does not.
func (w *world) checkJoinLingers(h *lab.Host) {
	mo := console{w, h, "mo", dataGlob}
	mo.gets("fleet-join.sh", signedBuild{})
	w.typing("exec", "box", "--", "sh", "-c", "echo logged in; sleep 600").shows("logged in") // it keeps the user manager running
	w.sh(h, "root", "rm /var/lib/systemd/linger/mo")

	join := []string{"exec", "box", "--", "sh", "-c", "sh fleet-join.sh 2>&1"}
	if r := w.run("fleet", join...); r.exit != 9 || !strings.HasSuffix(r.out, "To fix this, run: sudo loginctl enable-linger mo\n") {
		w.t.Errorf("want a failure that ends with the fix, got %s", r)
	}

	w.sh(h, "root", "echo 'mo ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/mo")
	if said := w.must("fleet", join...); strings.Contains(said, "linger") {
		w.t.Errorf("want no advice on lingering, got\n%s", said)
	}
	w.sh(h, "root", "test -e /var/lib/systemd/linger/mo")
}

// checkStrandingReboot ends with an agent that a unit of the administrator starts, which the probes do not see.
func (w *world) checkStrandingReboot(h *lab.Host) {
	w.install(h, "dana", "web", "--service-manager", "plain")
	w.must("fleet", "wait", "web", "--for", "ready", "--timeout", longTimeout)
	if r := w.run("fleet", "run", "web", "--reboot", "--", "true"); r.exit == 0 || !strings.Contains(r.err, "not_at_boot") {
		w.t.Fatalf("want a refusal, got %s", r)
	}

	w.sh(h, "root", `printf '[Service]\nType=oneshot\nRemainAfterExit=yes\nUser=dana\nExecStart=sh %s start\n[Install]\nWantedBy=multi-user.target\n' \
  ~dana/.local/share/fleet-agent/*/service/fleet-agent*.sh >/etc/systemd/system/own.service && systemctl enable own`)
	if err := h.Reboot(w.t.Context()); err != nil {
		w.t.Fatal(err)
	}

	w.poll("the agent to start", func() error {
		if r := w.run("fleet", "exec", "web", "--", "true"); r.exit != 0 {
			return errors.New(r.err)
		}
		return nil
	})
	w.must("fleet", "run", "web", "--reboot", "--soak", "1s", "--", "true")
}
