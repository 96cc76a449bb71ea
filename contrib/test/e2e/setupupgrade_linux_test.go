//go:build integration

package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/fault"
)

// TestUpgradedServerNeedsOnlyPort443 sets up a server with the latest release, and upgrades it with fleet setup.
func TestUpgradedServerNeedsOnlyPort443(t *testing.T) {
	t.Parallel()
	lab.Need(t)
	old := released.Latest.Need(t).Bin
	w := newWorld(t).onNewWorkstation()
	kiosk := w.host(lab.HostSpec{Name: "kiosk", NetAdmin: true})
	server := w.host(lab.HostSpec{Name: "server", From: []string{"kiosk"}})
	w.sh(server, "root", "echo 'dana ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/dana")
	for _, name := range []string{"planed", "depotd"} { // the cached release has no server artifact to upload
		if err := server.Put("root", old+"/"+name, "/usr/local/bin/"+name, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	login := []string{"setup", "dana@" + server.Addr(), "-i", w.lab.KeyPath(), "--fingerprint", w.fingerprint(server)}
	setup := func(flags ...string) []string { return slices.Concat(login, flags) }
	w.fails(fault.NotFound, "no plane to upgrade", setup("--upgrade", "--yes")...)
	w.withPrograms(old).shows("The server is ready", setup("--yes")...)

	w.checkUpgradeNeedsConsent(server, setup)
	w.checkUpgrade(server, setup)
	t.Run("only port 443", func(t *testing.T) { w.as(t).checkOnlyPort443(server, kiosk) })
	t.Run("signals", func(t *testing.T) { w.as(t).checkInterruptedSetup(server) })

	w.sh(server, "root", "systemctl disable --now planed depotd")
	w.onNewWorkstation().fails(fault.Refused, "stopped and disabled", setup("--upgrade")...)
	w.sh(server, "root", "! systemctl is-active planed && systemctl enable --now planed depotd")

	w.sh(server, "root", packageServer)
	w.fails(9, "sudo apt install ./fleet-plane_", setup("--upgrade")...)
}

// packageServer installs a package whose planed and depotd report an old version.
const packageServer = `set -e; umask 022; cd /root; mkdir -p deb/DEBIAN deb/usr/bin
printf 'Package: fleet-plane\nVersion: 0.0.1\nArchitecture: all\nMaintainer: none\nDescription: none\n' >deb/DEBIAN/control
for name in planed depotd; do printf '#!/bin/sh\necho %s 0.0.1\n' $name >deb/usr/bin/$name; done
chmod 755 deb/usr/bin/*; dpkg-deb --build deb; dpkg --force-unsafe-io -i deb.deb`

// onNewWorkstation returns the world with an empty home directory.
func (w *world) onNewWorkstation() *world {
	home, err := os.MkdirTemp(w.dir, "home")
	if err != nil {
		w.t.Fatal(err)
	}
	other := *w
	other.env = append([]string{"HOME=" + home}, w.env[1:]...)
	return &other
}

func (w *world) checkUpgradeNeedsConsent(server *lab.Host, setup func(...string) []string) {
	before := w.sh(server, "root", servicePIDs)
	w.shows("the server runs "+released.Latest.Version+"\n --upgrade", setup("--yes")...)
	inShell := func(options string) *typedShell {
		return w.typingInto(exec.CommandContext(w.t.Context(), "sh", options, "fleet "+strings.Join(setup(), " ")+"; echo exit $?."))
	}
	inShell("-c").ends("exit 0.")

	typed := inShell("-mc")
	typed.shows("upgrade it and restart its services (yes/no)? ")
	typed.answers("no", "exit 0.")
	if after := w.sh(server, "root", servicePIDs); after != before {
		w.t.Errorf("without consent, setup replaced the processes %s with %s", before, after)
	}
}

// runningVersions prints the versions of the services' processes.
const runningVersions = "for pid in $(" + servicePIDs + "); do /proc/$pid/exe version; done"

func (w *world) checkUpgrade(server *lab.Host, setup func(...string) []string) {
	runs := func(version string) {
		w.t.Helper()
		if got := w.sh(server, "root", runningVersions); strings.Count(got, version) != 2 {
			w.t.Fatalf("the server runs %s, want %s", got, version)
		}
		w.nothing(server, "root", "find /usr/local/lib -name fleet-setup")
	}
	const onlyOld = "/etc/systemd/system/planed.service.d/only-old.conf"
	w.sh(server, "root", fmt.Sprintf(`printf '[Service]\nExecStartPre=sh -c "planed version | grep %s"\n' >%s`, released.Latest.Version, onlyOld))
	w.fails(1, ".backup on the host\nthe server is still running "+released.Latest.Version, setup("--upgrade")...)
	runs(released.Latest.Version)
	w.sh(server, "root", "rm "+onlyOld+" && systemctl daemon-reload")

	var result struct {
		UpgradedTo string `json:"upgraded_to"`
		Backup     string `json:"backup"`
	}
	if err := json.Unmarshal([]byte(w.onNewWorkstation().must("fleet", setup("--upgrade", "--json")...)), &result); err != nil {
		w.t.Fatal(err)
	}
	runs(result.UpgradedTo)
	w.sh(server, "root", "test -s "+quote(result.Backup))
	w.shows("the server already runs "+result.UpgradedTo, setup("--upgrade")...)

	// This is how docs/guides/upgrading.md downgrades the server.
	for _, name := range []string{"planed", "depotd"} {
		if err := server.Put("dana", released.Latest.Need(w.t).Bin+"/"+name, name, 0o755); err != nil {
			w.t.Fatal(err)
		}
	}
	w.sh(server, "dana", "cd && sudo planed backup --server && sudo ./planed setup")
	runs(released.Latest.Version)
	w.shows("1 member", "team", "status")
	w.shows("upgraded the server", setup("--upgrade")...)
}

// joinThroughPort443 blocks the kiosk's other ports, and adds it to the server's plane.
func (w *world) joinThroughPort443(server, kiosk *lab.Host) {
	// This is how docs/guides/plane.md changes an option.
	w.sh(server, "root", `printf '[Service]\nEnvironment=PLANED_CHECK_INTERVAL=10s\n' >/etc/systemd/system/planed.service.d/override.conf
systemctl daemon-reload && systemctl restart planed`)
	w.joinBehindFirewall(kiosk, "kiosk")
}

// joinBehindFirewall blocks all of a host's outbound ports but 443, and admits it with a file.
func (w *world) joinBehindFirewall(h *lab.Host, name string) {
	w.sh(h, "root",
		`nft 'add table inet wall; add chain inet wall out { type filter hook output priority 0; }; add rule inet wall out tcp dport != 443 drop'`)
	w.must("fleet", "artifact", "bundle", "--out", w.dir+"/join.sh")
	w.must("fleet", "admit", name, "--out", w.dir+"/admissions")
	for _, file := range []string{"join.sh", "admissions/" + name + ".admission"} {
		if err := h.Put("root", w.dir+"/"+file, "/root/"+strings.TrimPrefix(file, "admissions/"), 0o600); err != nil {
			w.t.Fatal(err)
		}
	}
	w.sh(h, "root", "sh /root/join.sh --admission /root/"+name+".admission")
	w.must("fleet", "wait", name, "--for", "ready", "--timeout", longTimeout)
}

func (w *world) checkOnlyPort443(server, kiosk *lab.Host) { // R50
	tier.BeforeRelease(w.t)
	w.joinThroughPort443(server, kiosk)
	w.shows("tea 3", "run", "kiosk", "--release", "prices=v1", "--file", w.saveScript("prices.txt", "tea 3"), "--", "cat", "prices.txt")

	shell := w.typing("shell", "kiosk")
	shell.shows("root@kiosk")
	w.sh(server, "root", "systemctl stop planed")
	shell.answers("echo $((6 * 7)) without the plane", "42 without the plane")
	w.sh(server, "root", "systemctl start planed")
	fmt.Fprintln(shell.terminal, "exit")
	shell.ends("exit")

	w.with(w.repacked("900.0.0"), func() { w.must("fleet", "update", "kiosk", "--or-order") })
	w.runs("kiosk", "900.0.0")
}

// signallingSystemctl sends $SIGNAL to setup's process group at every call that changes a service, including those of the undo.
const signallingSystemctl = `#!/bin/bash
case $1 in stop | enable | restart) kill -s "$SIGNAL" -- -$PPID ;; esac
exec /usr/bin/systemctl "$@"
`

// checkInterruptedSetup interrupts planed setup when it stops the plane to replace the program.
func (w *world) checkInterruptedSetup(server *lab.Host) {
	w.sh(server, "root", "mkdir /opt/next && cd /opt/next && mkfifo pipe && cp /usr/local/bin/planed /usr/local/bin/depotd . && echo >>planed")
	if err := os.WriteFile(server.Root()+"/opt/next/systemctl", []byte(signallingSystemctl), 0o755); err != nil {
		w.t.Fatal(err)
	}

	const undone = "restored the previous settings\nplaned: interrupted\nrun the same command again\nexit 130.\nold program"
	for _, c := range []struct{ name, signal, command, want string }{
		{"Ctrl-C", "INT", "./planed setup", undone},
		{"kill", "TERM", "./planed setup", undone},
		{"hangup", "HUP", "./planed setup", undone},
		{"hangup with closed output", "HUP", "./planed setup 3<>pipe >pipe 2>&1 3<&-", "old program"},
		{"nohup", "HUP", "nohup ./planed setup", "exit 0.\nnew program"},
	} {
		out := w.sh(server, "root", fmt.Sprintf(`exec 2>&1; cd /opt/next
(exec env --default-signal SIGNAL=%s PATH=/opt/next:$PATH setsid --wait %s); echo exit $?.
cmp -s planed /usr/local/bin/planed && echo new program || echo old program`, c.signal, c.command))
		for want := range strings.SplitSeq(c.want, "\n") {
			if !strings.Contains(out, want) || strings.Contains(out, "check the name's DNS record") {
				w.t.Errorf("%s: want %q, and no blame on the network:\n%s", c.name, want, out)
			}
		}
		w.must("fleet", "ls")
	}
}
