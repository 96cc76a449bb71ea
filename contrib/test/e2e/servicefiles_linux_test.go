//go:build integration

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

// unpackedRunit is where contrib/setup.sh unpacks Debian's package of runit.
const unpackedRunit = "../../../.cache/runit"

// addRunit copies runit from $1 to the disk in $2, and makes busybox's init start it.
const addRunit = `set -e
cp "$1"/usr/bin/runsv "$1"/usr/bin/runsvdir "$1"/usr/bin/sv "$2/usr/bin/"
cd "$2"
mkdir -p etc/sv var/service
echo 'setsid runsvdir -P /var/service &' >>etc/fleetlab-rc`

// installTemplate builds a template for vendors as the given version, with the given replacements in its source, and
// installs it on the workstation.
func (w *world) installTemplate(name, version string, replace ...string) {
	w.t.Helper()
	source := readMatching(w.t, "../../vendorplugin/"+name+"/main.go")
	dir := w.t.TempDir()
	changed := strings.NewReplacer(append(replace, "1.0.0", version)...).Replace(source)
	if err := os.WriteFile(dir+"/main.go", []byte(changed), 0o600); err != nil {
		w.t.Fatal(err)
	}
	if out, err := exec.Command("go", "build", "-o", filepath.Join(dir, name), dir+"/main.go").CombinedOutput(); err != nil {
		w.t.Fatalf("cannot build the template: %v: %s", err, out)
	}
	w.must("fleet", "plugin", "install", filepath.Join(dir, name))
}

func (w *world) runitHost() *lab.Host {
	needs(w.t, "busybox")
	if _, err := os.Stat(unpackedRunit); err != nil {
		w.t.Skip("runit is missing; contrib/setup.sh test unpacks it")
	}
	return w.host(lab.HostSpec{NoSystemd: true, Prepare: func(root string) error {
		return exec.Command("sh", "-c", addRunit, "sh", unpackedRunit, root).Run()
	}})
}

// installRunit installs a version of the template whose script names that version.
func (w *world) installRunit(version string) {
	w.installTemplate("fleet-service-runit", version, "Content: script", `Content: append(script, "# `+version+`\n"...)`)
}

func (w *world) powerCycle(h *lab.Host) {
	w.t.Helper()
	if err := h.PowerCut(w.t.Context()); err != nil {
		w.t.Fatal(err)
	}
	if err := h.Start(w.t.Context()); err != nil {
		w.t.Fatal(err)
	}
}

// An appliance without SSH joins from an image, and gets each version of its service by order.
func TestVendorShipsVersionsByOrder(t *testing.T) { // R4, R7, R29
	tier.BeforeRelease(t)
	t.Parallel()
	w := imageWorld{world: newWorld(t)}
	h := w.runitHost()
	const script = "/etc/sv/fleet-agent-root/run"
	hasScript := func(version string) {
		t.Helper()
		w.nothing(h, "root", "tail -n 1 "+script+" | grep -vx '# "+version+"'; ls /etc/sv /var/service | grep fleet-recovery")
	}
	use, _ := w.startDepot()
	w.must("fleet", use...)
	w.must("fleet", "team", "init", w.dir+"/team")
	w.installRunit("1.0.0")
	w.must("fleet", "artifact", "bundle", "--image", "kiosk", "--arch", runtime.GOARCH, "--out", w.dir+"/fleet-join.sh")
	w.check(h.Put("root", w.dir+"/fleet-join.sh", "/opt/fleet-join.sh", 0o600))
	w.sh(h, "root", `unshare -m sh -ec 'mount --bind / /mnt; mount --rbind /dev /mnt/dev
chroot /mnt sh /opt/fleet-join.sh --at-boot --service-manager runit --serial-command "echo box"'`)
	w.approves(w.awaitWaiting("box")[0])
	w.awaitErased(h)
	w.nothing(h, "root", "find /etc/sv /var/service -name 'fleet-join*'")
	hasScript("1.0.0")

	t.Log("an update applies the new script, and a rollback the old one while a session runs")
	w.installRunit("2.0.0")
	w.must("fleet", "update", "box", "--or-order")
	hasScript("2.0.0")
	w.must("fleet", "run", "box", "--repair", "--detach", "--id", "long", "--", "sh", "-c",
		"touch /started; until [ -e /go ]; do sleep 0.1; done; touch /survived")
	w.nothing(h, "root", "ls /started 2>&1 >/dev/null")
	w.must("fleet", "rollback", "box", "--or-order")
	hasScript("1.0.0")
	w.sh(h, "root", "touch /go")
	w.nothing(h, "root", "ls /survived 2>&1 >/dev/null")

	t.Log("after a power cut under a broken script, the recovery service restores the old one")
	w.installTemplate("fleet-service-runit", "3.0.0", "Content: script", `Content: append(script[:10], "exit 1\n# 3.0.0\n"...)`)
	update := w.cmd(t.Context(), "fleet", "update", "box", "--or-order")
	w.check(update.Start())
	w.nothing(h, "root", "grep -L 3.0.0 "+script)
	w.powerCycle(h)
	if update.Wait() == nil {
		t.Error("the interrupted update reported success")
	}
	hasScript("1.0.0")
	if b := w.awaitBlocker("box", wire.CodeServiceOutdated); !strings.Contains(b.Detail, "interrupted") {
		t.Errorf("got %+v", b)
	}

	t.Log("an edited script stays until the user asks to overwrite it")
	w.sh(h, "root", "echo '# mine' >>"+script)
	w.installRunit("4.0.0")
	w.must("fleet", "update", "box", "--or-order")
	hasScript("mine")
	w.poll("the warning about the edit", func() error {
		if b, _ := w.blockerOf("box", wire.CodeServiceOutdated); !strings.Contains(b.Detail, script+" was edited") {
			return os.ErrNotExist
		}
		return nil
	})
	r := w.fails(0, "the edits are saved in", "update", "box", "--overwrite-service-files", "--or-order")
	if strings.Contains(r.err, "\n\n") {
		t.Errorf("want no blank lines, got %s", r)
	}
	hasScript("4.0.0")
	w.sh(h, "root", "grep -x '# mine' /var/lib/fleet-agent/root/service-backups/run.*")
	w.awaitNoBlocker("box", wire.CodeServiceOutdated)

	w.must("fleet", "uninstall", "box", "--or-order")
	w.nothing(h, "root", "find /etc/sv /var/service /var/lib -maxdepth 1 -name 'fleet-*'; pgrep -ax agentd")
}

// The service belongs to root and the agent does not, so the workstation's plugin changes the files through sudo.
func TestRunitTemplateOverSSH(t *testing.T) { // R4, R29, R40
	tier.BeforeRelease(t)
	t.Parallel()
	w := newWorld(t)
	h := w.runitHost()
	w.allowSudo(h)
	w.installRunit("1.0.0")
	said := w.must("fleet", "plugin", "test", "runit", "--host", "dana@"+h.Addr(), "-i", w.lab.KeyPath(), "--fingerprint", w.fingerprint(h))
	w.wantSequence(said, "ok      the guard runs before each start", "ok      sessions survive a restart",
		"ok      the service restarts after a crash", "ok      the service does not start while the latch exists")
	if agent := w.install(h, "dana", "box", "--scope", "system").Machine.Agent; agent.ServiceManager != "runit" {
		t.Fatalf("want the service manager runit, got %+v", agent)
	}
	w.sh(h, "root", "test -L /var/service/fleet-agent-dana")

	t.Log("SIGKILL does not count as a crash")
	for _, victim := range []string{"pgrep -x agentd", "cat /etc/sv/fleet-agent-dana/supervise/pid"} {
		old := strings.TrimSpace(w.sh(h, "root", "pgrep -x agentd"))
		w.sh(h, "root", "kill -KILL $("+victim+")")
		w.nothing(h, "root", "pgrep -x agentd | grep -x "+old+"; pgrep -x agentd >/dev/null || echo down; readlink /var/lib/fleet-agent/dana/guard.crashes")
	}
	w.awaitCheckIn("box")

	t.Log("the agent returns after a crash, and stays stopped after a boot")
	w.sh(h, "root", "kill -ABRT $(cat /etc/sv/fleet-agent-dana/supervise/pid)")
	w.nothing(h, "root", "readlink /var/lib/fleet-agent/dana/guard.crashes >/dev/null || echo not counted")
	w.awaitCheckIn("box")
	w.must("fleet", "stop", "box")
	w.powerCycle(h)
	w.nothing(h, "dana", "pgrep -u dana -x sleep >/dev/null || echo the script does not wait; pgrep -ax agentd")
	w.must("fleet", "start", "box")

	const lastLine = "tail -n 1 /etc/sv/fleet-agent-dana/run"
	w.installRunit("2.0.0")
	w.must("fleet", "update", "box")
	w.sh(h, "root", lastLine+" | grep 2.0.0")

	t.Log("a rollback restores root's copy of version 1")
	w.must("fleet", "rollback", "box")
	w.sh(h, "root", lastLine+" | grep 1.0.0")

	t.Log("it also restores an overwritten edit, which still counts as an edit")
	w.sh(h, "root", "echo '# mine' >>/etc/sv/fleet-agent-dana/run")
	w.must("fleet", "update", "box", "--overwrite-service-files")
	w.sh(h, "root", lastLine+" | grep 2.0.0")
	w.must("fleet", "rollback", "box")
	w.sh(h, "root", lastLine+" | grep mine")
	w.fails(0, "was edited", "update", "box")

	t.Log("without that copy, root does not run the machine's plugin")
	w.must("fleet", "update", "box", "--overwrite-service-files")
	w.sh(h, "root", "rm /var/lib/fleet-agent-service/*")
	w.fails(0, "only root can change them", "rollback", "box")
	w.sh(h, "root", lastLine+" | grep 2.0.0")

	t.Log("a broken script's error reaches the user and the log")
	w.installTemplate("fleet-service-runit", "3.0.0", "Content: script", `Content: append(script[:10], "echo no licence >&2; exit 1\n"...)`)
	w.fails(1, "the start script prints: no licence", "update", "box")
	if log := w.must("fleet", "logs", "box", "-n", "200"); !strings.Contains(log, "no licence") || strings.Contains(log, "plugin process exited") {
		t.Errorf("want the script's error and no normal exits of plugins, got %s", log)
	}

	t.Log("if the workstation's plugin crashes in Restart, the agent runs under the old files")
	const restart = "	// After a crash, runsv"
	const crash = "	if sh(ctx, h, s, `sv -w 20 force-stop \"$1\"`) == nil {\npanic(`a bug`)\n}\n" + restart
	w.installTemplate("fleet-service-runit", "4.0.0", restart, crash)
	w.fails(1, "was rolled back", "update", "box")
	w.sh(h, "root", lastLine+" | grep 2.0.0 && pgrep -x agentd")

	t.Log("if it cannot start the agent at all, the hint does")
	w.installTemplate("fleet-service-runit", "5.0.0", restart, crash, "return sh(ctx, h, s, supervised+`sv up \"$1\"`)", "panic(`a bug`)")
	w.fails(1, "the agent is not running; to start it, run: fleet start", "update", "box")
	w.must("fleet", "start", "box")
	w.installRunit("2.0.0")

	t.Log("uninstall finds the service although the agent's files are gone")
	w.must("fleet", "stop", "box")
	w.nothing(h, "root", "pgrep -x agentd")
	w.sh(h, "root", "rm -rf /var/lib/fleet-agent")
	w.must("fleet", "uninstall", "box")
	w.nothing(h, "root", "find /etc/sv /var/service /var/lib -maxdepth 1 -name 'fleet-*'; pgrep -ax agentd")
}

func TestServiceFilesFollowTheVersion(t *testing.T) { // R4
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	const unit = ".config/systemd/user/acme-fleet-agent.service"
	w.installTemplate("fleet-service-acme", "1.0.0")
	w.install(h, "dana", "box")
	session := w.detach("box", "until [ -e go ]; do sleep 0.1; done; echo survived")

	t.Log("an install switches the service manager")
	w.install(h, "dana", "box", "--service-manager", "acme")
	w.nothing(h, "dana", "grep -L acme.slice /proc/$(pgrep -u dana -o -x agentd)/cgroup; ls .config/systemd/user | grep ^fleet-; touch go")
	if out := w.must("fleet", "attach", "box", session.ID); out != "survived\n" {
		t.Errorf("the session wrote %q", out)
	}

	t.Log("neither an update nor an install keeps a broken unit")
	w.installTemplate("fleet-service-acme", "2.0.0", "Slice=acme.slice\n", "Slice=acme.slice\nExecStartPre=/bin/false\n")
	w.fails(1, "restored the old service files", "update", "box", "--wait")
	w.fails(1, "restored the old service files", w.installArgs(h, "dana", "box")...)
	w.nothing(h, "dana", "grep false "+unit+"; ls .config/systemd/user | grep recovery")

	t.Log("a plugin that crashes leaves its stack in the agent's log")
	w.installTemplate("fleet-service-acme", "3.0.0", "	if s.Scope != sdk.ScopeUser {", "	if s.Scope == sdk.ScopeUser {\npanic(`a bug`)\n")
	w.fails(1, "panic: a bug", "update", "box")
	if log := w.must("fleet", "logs", "box", "-n", "200"); !strings.Contains(log, "main.manager.Render") {
		t.Errorf("the stack is missing: %s", log)
	}

	t.Log("the machine returns with its own plugin, if the new one crashes whenever it starts the agent")
	w.installTemplate("fleet-service-acme", "4.0.0", "Slice=acme.slice\n", "Slice=acme.slice\nNice=1\n",
		`_, err := systemctl(ctx, h, "restart", unit(s))`, `_, err := systemctl(ctx, h, "stop", unit(s)); if err == nil { panic("in Restart") }`,
		`_, err := systemctl(ctx, h, "start", unit(s))`, `var err error; if err == nil { panic("in Start") }`)
	w.fails(1, "was rolled back", "update", "box")
	w.sh(h, "dana", "grep -q 1.0.0 $(dirname $(readlink /proc/$(pgrep -u dana -o -x agentd)/exe))/plugins.lock")

	t.Log("a crash in Status fails the update, although the files are the same")
	w.installTemplate("fleet-service-acme", "5.0.0", "	p := map[string]string{}", "	var p map[string]string")
	w.fails(1, "cannot read the status of the agent's service", "update", "box")

	t.Log("an order to uninstall fails if the plugin would crash")
	w.installTemplate("fleet-service-acme", "6.0.0", `	return m.unlessAbsent(ctx, h, s, "disable", "--now", unit(s))`, `	panic("in Disable")`)
	w.must("fleet", "update", "box")
	if r := w.run("fleet", "uninstall", "box", "--or-order"); r.exit == 0 || !strings.Contains(r.out+r.err, "in Disable") {
		t.Errorf("want the crash, got %s", r)
	}
	w.must("fleet", "rollback", "box")

	t.Log("a colleague without the plugin uninstalls with the machine's copy")
	w.must("fleet", "plugin", "rm", "service-acme")
	w.must("fleet", "uninstall", "box")
	w.nothing(h, "dana", "find .config .local -name '*fleet-agent*'; pgrep -u dana -ax agentd")
}

func TestVendorBlockerHoldsOrders(t *testing.T) { // R30
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	w.installTemplate("fleet-probe-acme", "1.0.0")
	w.sh(h, "root", "mkdir /etc/acme; echo valid >/etc/acme/licence")
	w.install(h, "dana", "box")
	w.withoutSSH("box")
	w.sh(h, "root", "rm /etc/acme/licence")
	w.must("fleet", "probe", "box")
	w.awaitBlocker("box", "acme.licence_missing")
	w.must("fleet", "run", "box", "--detach", "--id", "held", "--", "touch", "/home/dana/ran")
	w.awaitState("held", "acme.licence_missing")
	w.must("fleet", "run", "box", "--repair", "--", "test", "!", "-e", "/home/dana/ran")

	t.Log("an update overtakes the held order, and removes the probe")
	w.must("fleet", "update", "box", "--or-order", "--remove-plugin", "probe-acme")
	w.nothing(h, "dana", "ls ran 2>&1 >/dev/null")
}
