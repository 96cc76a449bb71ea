//go:build integration

package e2e

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

// holdShutdown makes the next shutdown of a host wait, with the agent still running, until releaseShutdown.
func (w *world) holdShutdown(h *lab.Host) {
	w.t.Helper()
	w.sh(h, "root", `systemd-run -q -p After=user@$(id -u dana).service -p RemainAfterExit=yes -p TimeoutStopSec=infinity \
-p ExecStop='/bin/sh -c "until [ -e /run/flushed ]; do sleep 0.1; done"' true`)
}

func (w *world) releaseShutdown(h *lab.Host) {
	h.Exec(w.t.Context(), "root", "touch", "/run/flushed") // the reboot can end this command, so its result says nothing
}

// orderThat waits until an order of a batch passes a test, and returns it.
func (w *world) orderThat(batch, what string, is func(wire.OrderRecord) bool) (found wire.OrderRecord) {
	w.t.Helper()
	w.poll("an order that "+what, func() error {
		var list wire.Orders
		r := w.run("fleet", "order", "ls", "--batch", batch, "--json")
		json.Unmarshal([]byte(r.out), &list) // without a list, no order passes
		i := slices.IndexFunc(list.Orders, is)
		if i < 0 {
			return fmt.Errorf("%s", r)
		}
		found = list.Orders[i]
		return nil
	})

	return found
}

func TestRebootKeepsItsSlotOnHosts(t *testing.T) { // R42
	tier.BeforeRelease(t)
	t.Parallel()
	w := newWorld(t)
	hosts := map[string]*lab.Host{}
	for _, name := range []string{"one", "two"} {
		hosts[name] = w.host(lab.HostSpec{Name: name})
		w.install(hosts[name], "dana", name)
		w.allowSudo(hosts[name])
		w.holdShutdown(hosts[name])
	}
	w.must("fleet", "wait", "--all", "--for", "ready", "--timeout", longTimeout)
	awaitsBoot := func(o wire.OrderRecord) bool { return o.Succeeded() && o.Awaits == wire.AwaitsBoot }
	waitsFor := func(code string) func(wire.OrderRecord) bool {
		return func(o wire.OrderRecord) bool { return slices.Contains(o.WaitsFor, code) }
	}

	t.Log("one machine reboots at a time, and fleet run waits for the last one")
	patched := make(chan result, 1)
	go func() {
		patched <- w.run("fleet", "run", "--all", "--id", "patch", "--parallel", "50%", "--", "sudo", "systemctl", "reboot")
	}()
	first := w.orderThat("patch", "awaits a boot", awaitsBoot)
	second := w.orderThat("patch", "waits for its place", waitsFor(wire.OrderWaitsSlot))
	w.releaseShutdown(hosts[first.MachineName])
	w.orderThat("patch", "awaits the second boot", func(o wire.OrderRecord) bool { return o.Machine == second.Machine && awaitsBoot(o) })
	select {
	case r := <-patched:
		t.Fatalf("fleet run has ended before the last reboot: %s", r)
	default:
	}

	w.releaseShutdown(hosts[second.MachineName])
	if r := <-patched; r.exit != 0 || !strings.Contains(r.err, "2 ok") {
		t.Fatalf(`got %+v, want exit 0 and r.err containing "2 ok"`, r)
	}

	for name, h := range hosts {
		if err := h.ReadyAfter(t.Context(), 1); err != nil {
			t.Fatalf("%s: ReadyAfter(1) failed: %v", name, err)
		}
		w.holdShutdown(h)
	}

	t.Log("old results say when they ran, and a percentage keeps the number of its batch")
	w.fails(0, "one: this order ran ", "run", "--all", "--id", "patch", "--parallel", "100%", "--", "sudo", "systemctl", "reboot")
	w.fails(3, "2 failed", "run", "--all", "--id", "early", "--", "false")
	w.must("fleet", "run", "two", "--id", "late", "--", "true")
	w.fails(3, "the later batch dana:late already ran on two;", "order", "retry", "early", "--wait")

	t.Log("a change that breaks the next boot stops at the canary")
	w.must("fleet", "run", "--all", "--id", "kernel", "--canary", "1", "--detach", "--", "sh", "-c",
		`systemctl --user -q disable fleet-agent && touch ~/changed && sudo systemctl reboot`)
	canary := w.orderThat("kernel", "awaits a boot", awaitsBoot).MachineName
	w.releaseShutdown(hosts[canary])
	w.showsSoon("1 not back from a shutdown: " + canary)
	other := w.orderThat("kernel", "waits for the canary", waitsFor(wire.OrderWaitsCanary))
	w.nothing(hosts[other.MachineName], "dana", "ls ~/changed 2>/dev/null || true")
	w.must("fleet", "order", "cancel", "kernel")

	t.Log("fleet run waits for a machine that is rebooting")
	later := make(chan result, 1)
	go func() { later <- w.run("fleet", "run", canary, "--id", "later", "--", "true") }()
	w.orderThat("later", "waits for the reboot", waitsFor(wire.OrderWaitsBoot))
	if err := hosts[canary].ReadyAfter(t.Context(), 2); err != nil {
		t.Fatal(err)
	}
	w.sh(hosts[canary], "dana", "XDG_RUNTIME_DIR=/run/user/$(id -u) systemctl --user enable --now fleet-agent")
	if r := <-later; r.exit != 0 {
		t.Errorf("got %+v, want exit 0", r)
	}
}

// signalVersion sends a signal to the agent of an account every few seconds, for as long as this version is current and
// the shell condition `when` holds. The signal can arrive in any step of an update, so a test must not expect one step.
func (w *world) signalVersion(h *lab.Host, account string, b signedBuild, signal, when string) {
	w.t.Helper()
	script := fmt.Sprintf(`while sleep 3; do
  %[4]s || continue
  for pid in $(pgrep -u %[1]s -x agentd); do
    grep -qaw run /proc/$pid/cmdline && readlink /proc/$pid/exe | grep -q %[2]s &&
      readlink /home/%[1]s/.local/share/fleet-agent/*/current | grep -q %[2]s && touch /run/crashed.%[1]s && kill -%[3]s $pid
  done
done`, account, b.id, signal, when)

	if _, err := h.ExecInput(w.t.Context(), "root", strings.NewReader(script), "sh", "-c",
		`cat >/run/$0.sh && systemd-run -q sh /run/$0.sh`, "crash-"+account); err != nil {
		w.t.Fatal(err)
	}
}

// signalledAccount returns the only account whose agent signalVersion has hit since the last call.
func (w *world) signalledAccount(h *lab.Host) string {
	w.t.Helper()
	marks := strings.Fields(w.sh(h, "root", "cd /run && ls crashed.* && rm crashed.*"))
	if len(marks) != 1 {
		w.t.Fatalf("want one machine that has run the version, got %q", marks)
	}
	return strings.TrimPrefix(marks[0], "crashed.")
}

func TestVersionThatCrashesStopsAtCanary(t *testing.T) { // R4
	tier.BeforeRelease(t)
	t.Parallel()
	w := newWorld(t)
	h, names := w.installAccounts(2)
	was := w.show(names[0]).Agent.Version

	bad := w.repacked("900.0.0")
	for _, name := range names {
		w.signalVersion(h, name, bad, "ABRT", "true")
	}

	stopsAtCanary := func(args ...string) {
		t.Helper()
		w.must("fleet", "wait", "--all", "--for", "ready", "--timeout", longTimeout)
		w.with(bad, func() {
			w.fails(3, "1 failed, 1 not begun", append([]string{"update", "--all", "--canary", "1"}, args...)...)
		})
		canary := w.signalledAccount(h)
		w.runs(canary, was)
		w.showsSoon("with a failed version")
		if out := w.must("fleet", "ls", "--blocker", wire.CodeVersionFailed); !strings.Contains(out, canary) {
			t.Errorf("%s has no warning: %s", canary, out)
		}
	}

	stopsAtCanary()
	w.must("fleet", "update", "--all") // this removes the warning
	w.showsSoon("Nothing needs attention")

	use, _ := w.startDepot()
	w.must("fleet", use...)
	w.sh(h, "root", "systemctl disable --now ssh")
	stopsAtCanary("--or-order")
}

// A version that crashes again before it has answered looks the same.
func TestVersionThatStopsAnsweringLeavesWarning(t *testing.T) { // R4
	t.Parallel()
	w := newWorld(t)
	h, names := w.installAccounts(1)
	was := w.show(names[0]).Agent.Version
	bad := w.repacked("900.0.0")
	w.signalVersion(h, names[0], bad, "STOP", "true")
	w.must("fleet", "wait", "--all", "--for", "ready", "--timeout", longTimeout)
	w.with(bad, func() { w.fails(3, "", "update", "--all", "--canary", "1") })
	w.runs(names[0], was)
	w.showsSoon("with a failed version")
}

// The released agent has no --stay-up, but the arriving version runs the update.
func TestReleasedAgentStopsCrashingVersionAtCanary(t *testing.T) { // R4
	t.Parallel()
	w := newWorld(t)
	before := *w
	before.bin = released.Third.Need(t).Bin
	before.env = append(slices.Clone(w.env), "PATH="+before.bin+":/usr/bin:/bin:/usr/sbin:/sbin")
	h, names := before.installAccounts(2)

	bad := w.repacked("900.0.0")
	for _, name := range names {
		w.signalVersion(h, name, bad, "ABRT", "pgrep -u "+name+" -ax agentd | grep -q -e --stay-up")
	}

	use, _ := w.startDepot()
	w.must("fleet", use...)
	w.sh(h, "root", "systemctl disable --now ssh")
	w.must("fleet", "wait", "--all", "--for", "ready", "--timeout", longTimeout)
	w.with(bad, func() { w.fails(3, "1 failed, 1 not begun", "update", "--all", "--or-order", "--canary", "1") })
	w.runs(w.signalledAccount(h), released.Third.Version)
}
