//go:build integration

package e2e

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

// doAtStep runs fleet and returns its result. As soon as fleet reports the given step, doAtStep
// calls do() with the PID of fleet. fleet is paused meanwhile, so that it cannot finish before do() has had its effect.
func (w *world) doAtStep(step string, do func(pid int), args ...string) result {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), hangAfter)
	defer cancel()

	c := w.cmd(ctx, "fleet", args...)
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	stderr, err := c.StderrPipe()
	if err != nil {
		w.t.Fatal(err)
	}

	if err := c.Start(); err != nil {
		w.t.Fatal(err)
	}

	var said strings.Builder
	reached, at := false, time.Now()
	for s := bufio.NewScanner(stderr); s.Scan(); {
		said.WriteString(s.Text() + "\n")
		if !reached && strings.HasPrefix(s.Text(), step+" ") {
			reached, at = true, time.Now()
			syscall.Kill(-c.Process.Pid, syscall.SIGSTOP)
			do(c.Process.Pid)
			syscall.Kill(-c.Process.Pid, syscall.SIGCONT)
		}
	}

	c.Wait()
	if !reached || ctx.Err() != nil {
		w.t.Fatalf("fleet %v: step %s, %v: %s", args, step, ctx.Err(), said.String())
	}

	w.t.Logf("fleet ended with %d, %v after %s", c.ProcessState.ExitCode(), time.Since(at).Round(time.Millisecond), step)
	return result{err: said.String(), exit: c.ProcessState.ExitCode()}
}

// reinstall runs `fleet install` until it succeeds. If an earlier install was killed, its shell
// on the host can still hold the install lock for a moment.
func (w *world) reinstall(h *lab.Host, account string) {
	w.t.Helper()
	w.poll("an install to succeed", func() error {
		r := w.run("fleet", w.installArgs(h, account, account)...)
		if r.exit == 9 && strings.Contains(r.err, "another install") {
			return fmt.Errorf("%s", r)
		}
		if r.exit != 0 {
			w.t.Fatalf("want a successful install, got %s", r)
		}
		return nil
	})
}

// installLockIsFree waits until the shell of an install whose connection was reset has ended.
func (w *world) installLockIsFree(h *lab.Host, account string) {
	w.t.Helper()
	w.poll("the install lock", func() error {
		const script = `find ~ -name install.lock -exec cat {} + | while read -r pid rest; do [ ! -d /proc/$pid ] || echo $pid; done`
		if holder := w.sh(h, account, script); holder != "" {
			return fmt.Errorf("process %s holds it", holder)
		}
		return nil
	})
}

func TestInterruptedInstallCanBeRepeated(t *testing.T) { // R6
	tier.BeforeRelease(t)
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "eve"}, {Name: "finn"}, {Name: "gus"}}})

	// ConnectTimeout limits the wait for a silent host.
	if err := w.lab.Drop(t.Context(), h); err != nil {
		t.Fatal(err)
	}
	w.fails(7, "", w.installArgs(h, "dana", "dana", "-o", "ConnectTimeout=2")...)
	if err := w.lab.Restore(t.Context(), h); err != nil {
		t.Fatal(err)
	}

	// The plane stops after it has admitted the machine.
	r := w.doAtStep("admit", func(int) { w.endPlane(syscall.SIGKILL) }, w.installArgs(h, "dana", "dana")...)
	if r.exit == 0 {
		t.Errorf("an install succeeded without a plane: %s", r)
	}
	w.startPlane()
	w.reinstall(h, "dana")

	// The connection is reset during the install.
	r = w.doAtStep("admit", func(int) {
		if err := w.lab.Refuse(t.Context(), h); err != nil {
			t.Error(err)
		}
	}, w.installArgs(h, "eve", "eve")...)
	if r.exit != 7 && r.exit != 1 {
		t.Errorf("an install whose connection was reset: %s", r)
	}
	// If the host has sent nothing since the connection was cut, the shell of the failed install still holds the
	// install lock. The next install makes sshd send data on the old connection. With ResetForgotten, the router
	// answers this data with a reset, which ends the shell and frees the lock.
	if err := errors.Join(w.lab.ResetForgotten(t.Context(), h), w.lab.Restore(t.Context(), h)); err != nil {
		t.Fatal(err)
	}
	w.reinstall(h, "eve")

	// A person presses Ctrl-C.
	r = w.doAtStep("admit", func(pid int) { syscall.Kill(pid, syscall.SIGINT) }, w.installArgs(h, "finn", "finn")...)
	if r.exit != 130 {
		t.Errorf("an interrupted install: want exit 130, got %s", r)
	}
	w.reinstall(h, "finn")

	// The host loses power after the credential was written.
	r = w.doAtStep("credential", func(int) {
		if err := h.PowerCut(t.Context()); err != nil {
			t.Error(err)
		}
	}, w.installArgs(h, "gus", "gus", "-o", "ServerAliveInterval=1", "-o", "ServerAliveCountMax=10")...)
	if r.exit == 0 {
		t.Errorf("an install succeeded although the host lost power: %s", r)
	}
	if err := h.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.reinstall(h, "gus")

	if n := len(w.machines()); n != 4 {
		t.Errorf("the plane has %d machines, want 4", n)
	}
	for _, name := range []string{"dana", "eve", "finn", "gus"} {
		w.must("fleet", "wait", name, "--for", "present", "--timeout", longTimeout)
	}
}

func TestInvitationWorksOnce(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must("fleet", "person", "add", "eve", "--out", w.dir+"/eve.invite")

	clean := w.env
	defer func() { w.env = clean }()

	w.env = append([]string{"HOME=" + w.dir + "/eve"}, clean[1:]...)
	if err := os.Mkdir(w.dir+"/eve", 0o700); err != nil {
		t.Fatal(err)
	}

	w.must("fleet", "login", w.url, "--ca-pin", w.pin, "--invite-file", w.dir+"/eve.invite", "--key", w.strangersKey())
	w.sys("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", w.dir+"/third")
	w.fails(4, "", "login", w.url, "--ca-pin", w.pin, "--invite-file", w.dir+"/eve.invite", "--key", w.dir+"/third")
}

// TestHostWithoutUserManager installs on a host where systemd runs no user managers.
func TestHostWithoutUserManager(t *testing.T) { // R29
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana", NoLinger: true}}, Prepare: func(root string) error {
		units := filepath.Join(root, "etc/systemd/system")
		if err := os.MkdirAll(units, 0o755); err != nil {
			return err
		}
		return os.Symlink("/dev/null", filepath.Join(units, "user@.service"))
	}})

	doc := w.install(h, "dana", "box")
	if doc.Machine.Agent.ServiceManager != "plain" {
		t.Fatalf("want the service manager plain, got %+v", doc.Machine.Agent)
	}

	if r := w.run("fleet", "exec", "box", "--", "echo", "here"); r.out != "here\n" {
		t.Errorf(`want the output "here", got %s`, r)
	}

	w.sh(h, "root", "kill -9 $(pgrep -o -x agentd)")
	w.poll("the agent to restart", func() error {
		if r := w.run("fleet", "exec", "box", "--", "true"); r.exit != 0 {
			return fmt.Errorf("%s", r)
		}
		return nil
	})

	if strings.Contains(w.sh(h, "root", "command -v crontab || true"), "crontab") {
		if err := h.Reboot(t.Context()); err != nil {
			t.Fatal(err)
		}

		w.poll("the agent to start after a reboot", func() error {
			if m := w.show("box"); m.Presence != wire.Present || m.Lifecycle.State != wire.LifecycleRunning {
				return fmt.Errorf("%+v", m)
			}
			if w.sh(h, "root", "pgrep -x agentd || true") == "" {
				return fmt.Errorf("no agentd runs")
			}
			return nil
		})
	}

	w.must("fleet", "uninstall", "box")
	w.nothing(h, "dana", "ls -d "+dataGlob+" 2>/dev/null; crontab -l 2>/dev/null | grep fleet; pgrep -a -u $(id -u) 'agentd|supervise'")
}

// TestUnwritableCrontabIsReported checks that the agent runs although the crontab cannot be
// written. The install and a blocker must report that the agent will not start after a reboot.
func TestUnwritableCrontabIsReported(t *testing.T) { // R30
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Prepare: func(root string) error {
		// Disable the cron daemon, because it would create the crontab directory again.
		if err := os.RemoveAll(filepath.Join(root, "etc/systemd/system/multi-user.target.wants/cron.service")); err != nil {
			return err
		}
		return os.RemoveAll(filepath.Join(root, lab.CronSpool))
	}})
	if w.sh(h, "dana", "command -v crontab || true") == "" {
		t.Skip("this machine has no crontab program")
	}

	doc := w.install(h, "dana", "box", "--service-manager", "plain")
	said := ""
	for _, s := range doc.Steps {
		if s.Name == "service" {
			said = s.Detail
		}
	}

	if !strings.Contains(said, "does not start after a reboot: ") || !strings.Contains(said, "crontab") {
		t.Errorf("the step service reports %q", said)
	}
	if r := w.run("fleet", "exec", "box", "--", "echo", "here"); r.out != "here\n" {
		t.Errorf(`want the output "here", got %s`, r)
	}

	w.poll("the blocker not_at_boot", func() error {
		m := w.show("box")
		for _, b := range m.Readiness.Blockers {
			if b.Code == "not_at_boot" && b.Severity == wire.SeverityWarn && strings.Contains(b.Detail, "crontab") {
				return nil
			}
		}
		return fmt.Errorf("%+v", m.Readiness)
	})

	w.must("fleet", "wait", "box", "--for", "ready", "--timeout", longTimeout)
	w.must("fleet", "uninstall", "box")
	w.nothing(h, "dana", "ls -d "+dataGlob+" 2>/dev/null; pgrep -a -u $(id -u) 'agentd|supervise'")
}

// TestInstallOverDropbear installs for root and for a user over an SSH server that is not
// OpenSSH.
func TestInstallOverDropbear(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Dropbear: true, Accounts: []lab.Account{{Name: "root"}, {Name: "dana"}}})
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(w.sh(h, "root", "journalctl --no-pager -q -u ssh | tail -n 40"))
		}
	})

	for _, account := range []string{"root", "dana"} {
		doc := w.install(h, account, account)
		want := map[string]string{"root": "system", "dana": "user"}[account]
		if doc.Machine.Agent.Scope != want {
			t.Errorf("%s: want the scope %s, got %+v", account, want, doc.Machine.Agent)
		}
		r := w.input("in", "fleet", "exec", "-i", account, "--", "sh", "-c", "id -un; cat; echo err >&2; exit 3")
		if r.out != account+"\nin" || r.err != "err\n" || r.exit != 3 {
			t.Errorf(`want the account, the input, "err" on standard error and exit 3, got %s`, r)
		}
	}

	if out := w.sh(h, "root", "systemctl is-active fleet-agent@root"); out != "active\n" {
		t.Errorf("want an active service, got %s", out)
	}

	for _, account := range []string{"root", "dana"} {
		w.must("fleet", "uninstall", account)
	}
	w.nothing(h, "root", "ls -d /var/lib/fleet-agent/root /etc/systemd/system*/*fleet-agent* "+dataGlob+" 2>/dev/null; pgrep -a agentd")
}
