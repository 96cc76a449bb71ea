//go:build integration

package e2e

import (
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

func TestInstallerFollowsChangesOfAccount(t *testing.T) { // R6
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	install, link := w.installArgs(h, "dana", "box"), append([]string{"host", "link", "box"}, w.dest(h, "dana")...)

	// Install with XDG_DATA_HOME set, and then unset it. Now only the systemd unit names the data directory, and the
	// next install must still find it.
	w.sh(h, "root", "usermod -s /bin/bash dana")
	w.sh(h, "dana", "echo 'export XDG_DATA_HOME=$HOME/data' >~/.bashrc")
	w.must("fleet", install...)
	w.sh(h, "dana", "rm ~/.bashrc && ls ~/data/fleet-agent")
	w.fails(0, "the link now points to", "install", "dana@"+h.Addr()+":22", "-i", w.lab.KeyPath())
	w.hasMachines(1)

	// Without the file "installation", fleet finds no installation at the link's destination. The agent still runs,
	// so the uninstall must refuse.
	w.damageBeyondRepair(h, "~/data/fleet-agent/*", "installation", "mv installation away")
	w.fails(9, "nothing was removed", "uninstall", "box")
	w.sh(h, "dana", "cd ~/data/fleet-agent/* && mv away installation")
	w.damageBeyondRepair(h, "~/data/fleet-agent/*", "service.json", ": >service.json")
	w.must("fleet", "uninstall", "box")
	w.nothing(h, "dana", "find ~ -name 'fleet-agent*'; pgrep agentd")

	// The service manager "plain" keeps its sockets in the data directory instead of /run/user. Later commands must
	// find them there.
	w.install(h, "dana", "box", "--service-manager", "plain")
	w.sh(h, "dana", "ls "+dataGlob+"/run/agent.sock")
	w.must("fleet", link...)
	w.must("fleet", "uninstall", "box")

	w.must("fleet", install...)
	// Stop the agent before the chmod, because its first rotation could otherwise replace the credential file.
	w.sh(h, "dana", "systemctl --user stop fleet-agent && chmod g+rw "+dataGlob+"/credential* && systemctl --user start fleet-agent")
	_, remedy, _ := strings.Cut(w.fails(9, "other accounts can access the file", install...).err, "install again: ")
	w.sh(h, "dana", remedy)
	w.must("fleet", install...)

	w.must("fleet", "stop", "box")
	w.must("fleet", link...)
	w.must("fleet", "delete", "box")
	w.fails(9, "fleet start", install...)
	w.must("fleet", "start", "box")

	w.must("fleet", "wait", "box", "--for", "ready", "--timeout", longTimeout)
	w.damageBeyondRepair(h, dataGlob, "installation", "mv installation away")
	w.fails(9, "files at", "uninstall", "box")
	w.sh(h, "dana", "systemctl --user stop fleet-agent && rm -rf ~/.local")
	w.must("fleet", "wait", "box", "--for", "stopped", "--timeout", longTimeout)
	w.must("fleet", "uninstall", "box")
	w.nothing(h, "dana", "find ~ -name 'fleet-agent*'")

	w.sh(h, "root", "echo 'dana ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/dana; mkdir -m 700 /var/lib/fleet-agent")
	for _, disk := range []struct{ mount, dir, words string }{
		{"-t tmpfs -o noexec t", "/var/lib/fleet-agent", "noexec"},
		{"-t tmpfs -o size=8m t", "/var/lib/fleet-agent", "8 MiB free"},
		{"-o bind,ro /etc/systemd/system", "/etc/systemd/system", "is read-only"},
	} {
		w.sh(h, "root", "mount "+disk.mount+" "+disk.dir)
		w.fails(9, "would fail", append([]string{"test", "--scope", "system"}, w.dest(h, "dana")...)...)
		w.fails(9, disk.words, w.installArgs(h, "dana", "box", "--scope", "system")...)
		w.sh(h, "root", "umount "+disk.dir)
	}
	w.install(h, "dana", "box", "--scope", "system")
}

func TestInstallerTellsLookalikeHostsApart(t *testing.T) { // R6, R28
	t.Parallel()
	w := newWorld(t)
	h1, h2 := w.host(lab.HostSpec{}), w.host(lab.HostSpec{Name: "h2"})
	w.install(h1, "dana", "one")
	if err := h1.ShareHome("dana", h2); err != nil {
		t.Fatal(err)
	}
	id := strings.TrimSpace(w.sh(h1, "root", "cat /etc/machine-id"))
	w.sh(h2, "root", "echo "+id+" >/etc/machine-id; "+restartAccount)
	w.fails(9, "that shares this home", w.installArgs(h2, "dana", "two")...)
	// If /etc/machine-id is empty, fleet identifies the host by the machine ID of D-Bus.
	w.sh(h2, "root", "mkdir -p /var/lib/dbus; cp --remove-destination /etc/machine-id /var/lib/dbus/; : >/etc/machine-id")
	w.fails(9, "that shares this home", append([]string{"uninstall"}, w.dest(h2, "dana")...)...)

	// h2 becomes a clone with its own disk. Neither host's service may run during the copy, because cp fails if a file
	// disappears.
	w.awaitRotated(h1, "dana")
	w.sh(h2, "root", "systemctl stop user@$(id -u dana)")
	w.sh(h1, "dana", "systemctl --user stop fleet-agent")
	w.sh(h2, "root", "cp -a /home/dana /home/copy")
	w.sh(h1, "dana", "systemctl --user start fleet-agent")
	w.sh(h2, "root", newMachineID+" && mount --bind /home/copy /home/dana && rm -f "+dataGlob+"/shared && "+restartAccount)
	w.nothing(h2, "dana", "systemctl --user is-active fleet-agent | grep -vx active")
	w.fails(9, "has the identity of one", w.installArgs(h2, "dana", "two")...)
}
