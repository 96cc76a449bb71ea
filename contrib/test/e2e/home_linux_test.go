//go:build integration

package e2e

import (
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/released"
)

// restartAccount restarts dana's user services, as a reboot would.
const restartAccount = "systemctl restart user@$(id -u dana)"

const newMachineID = "tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id"

func TestInstallationStaysWithItsHost(t *testing.T) { // R6
	t.Parallel()
	w := newWorld(t)
	h1, h2 := w.host(lab.HostSpec{}), w.host(lab.HostSpec{Name: "h2"})
	id := w.install(h1, "dana", "one").Machine.ID
	agentd := strings.TrimSpace(w.sh(h1, "dana", "echo "+dataGlob+"/current/agentd"))
	w.must("fleet", "workspace", "create", "one", "work")

	found := func(when string) {
		t.Helper()
		if out := w.sh(h1, "dana", agentd+" status"); !strings.Contains(out, id) {
			t.Fatalf("%s, agentd status printed %s", when, out)
		}
		if got := w.install(h1, "dana", "one").Machine.ID; got != id {
			t.Fatalf("%s, the install made the second machine %s", when, got)
		}
		w.must("fleet", "exec", "-w", "work", "one", "--", "true")
	}

	// Simulate an old agent, which does not write the file "host".
	w.damageBeyondRepair(h1, dataGlob, "host", "rm host")
	w.sh(h1, "root", newMachineID)
	found("with a new machine ID")
	w.sh(h1, "root", newMachineID+"; hostname clone; "+restartAccount)
	found("after a boot with a new ID and name")

	if err := h1.ShareHome("dana", h2); err != nil {
		t.Fatal(err)
	}
	if w.install(h2, "dana", "two").Machine.ID == id {
		t.Fatal("the second host took the installation of the first one")
	}

	// bootBoth boots h2 first and then h1. The agent of h1 is down while h2 boots, so no lock keeps h2 from using
	// h1's installation.
	bootBoth := func() {
		t.Helper()
		w.sh(h1, "dana", "systemctl --user stop fleet-agent")
		w.sh(h2, "root", restartAccount)
		w.nothing(h2, "dana", "systemctl --user is-active fleet-agent | grep -vx inactive && systemctl --user status fleet-agent")
		w.sh(h1, "root", restartAccount)
		w.nothing(h1, "dana", "systemctl --user is-active fleet-agent | grep -vx active")
	}

	bootBoth()
	w.nothing(h2, "dana", "systemctl --user is-active 'fleet-agent-*' | grep -qx active || echo down")
	w.must("fleet", "update", "one", "two")
	w.must("fleet", "stop", "two")
	w.must("fleet", "start", "two")
	if out := w.must("fleet", "exec", "two", "--", "hostname"); out != "h2\n" {
		t.Errorf("the machine two runs on %q", out)
	}

	w.must("fleet", "uninstall", "two")
	w.nothing(h2, "dana", "find ~/.config -name 'fleet-agent-*'")
	bootBoth()
	if out := w.sh(h2, "dana", agentd+" start --adopt 2>&1; true"); !strings.Contains(out, "is running on another host") {
		t.Errorf("the adoption of a running agent printed %s", out)
	}

	// If a host with a shared home changes both its OS machine ID and its host name, it looks like another host. A
	// person must confirm with --adopt that the installation belongs to this host.
	w.sh(h1, "root", newMachineID+"; hostname other; "+restartAccount)
	w.nothing(h1, "dana", "systemctl --user is-active fleet-agent | grep -vx inactive")
	w.fails(1, "belongs to another host", "start", "one")
	w.sh(h1, "dana", agentd+" start --adopt")
	found("after the adoption")
	w.must("fleet", "uninstall", "one", "--accept-lost-work")
	w.nothing(h1, "dana", "find ~ -name 'fleet-agent*'")
}

// If two hosts share a home, the first release of fleet registers only one service for both, and the second
// install takes that service over. The fleet built from this tree must give each host its own service.
func TestReleasedInstallationsInSharedHomeAreSeparated(t *testing.T) { // R6
	t.Parallel()
	lab.Need(t)
	before := newWorldOf(t, released.First.Need(t).Bin)
	h1, h2 := before.host(lab.HostSpec{}), before.host(lab.HostSpec{Name: "h2"})
	if err := h1.ShareHome("dana", h2); err != nil {
		t.Fatal(err)
	}

	before.install(h1, "dana", "one")
	before.install(h2, "dana", "two")
	w := before.upgradePlane()
	w.must("fleet", "update", "two")
	w.install(h1, "dana", "one")
	w.must("fleet", "uninstall", "two")
	w.sh(h1, "root", restartAccount)
	w.nothing(h1, "dana", "systemctl --user is-active 'fleet-agent-*' | grep -qx active || echo down")
	w.hasMachines(1)
}
