//go:build integration

package e2e

import (
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/core/fault"
)

// TestUpgradeGuideWorksOnFleetInUse builds a fleet with the latest release, and follows docs/guides/upgrading.md. The plane
// has moved, the agent of "archive" is disabled, and shells are open on "box" over SSH and on "desk" through the depot.
func TestUpgradeGuideWorksOnFleetInUse(t *testing.T) { // R4, R42
	t.Parallel()
	lab.Need(t)
	oldBin := released.Latest.Need(t).Bin
	w := newWorld(t).onNewWorkstation()
	w.env = append(w.env, "FLEET_UPDATES=never")
	old := w.withPrograms(oldBin)
	h := w.host(lab.HostSpec{Name: "office", Accounts: []lab.Account{{Name: "dana"}, {Name: "erin"}, {Name: "ira"}, {Name: "mo"}}})
	server := w.host(lab.HostSpec{Name: "server", From: []string{"office"}})

	setup := old.setUpAndMove(server)
	old.install(h, "mo", "archive")
	old.sh(h, "mo", "XDG_RUNTIME_DIR=/run/user/$(id -u) systemctl --user disable --now fleet-agent")
	old.install(h, "dana", "box")
	old.joinByScript(h, "erin", "desk")
	old.openIdleShell("box")
	old.openIdleShell("desk", "--or-depot")

	guide := readMatching(t, "../../../docs/guides/upgrading.md")
	fromGuide := func(line string, more ...string) []string {
		if !strings.Contains(guide, "\n"+line+" ") {
			t.Fatalf("the guide does not have the command %q", line)
		}
		return slices.Concat(strings.Fields(line)[1:], more)
	}
	version := strings.Fields(w.must("planed", "version"))[1]

	w.shows("upgraded the server", append(setup, "--upgrade")...)

	updateAll := fromGuide("fleet update --all --or-order --canary 1", "--test-stay-up", "1s")
	w.fails(fault.Partial, "1 not begun", updateAll...) // box is the canary, and its shell defers the update
	w.fails(fault.Partial, "run: fleet "+strings.Join(updateAll, " ")+" --now", updateAll...)

	w.must("fleet", fromGuide("fleet update box --now")...)
	w.runs("box", version)
	w.sh(h, "dana", shellIsRunning)

	update := w.typing(updateAll...)
	update.shows("stopped and disabled")
	update.shows("the update waits for sessions")

	w.shows("passed the update", "run", "desk", "--", "echo", "passed", "the", "update")
	w.runs("desk", released.Latest.Version)
	w.sh(h, "erin", shellIsRunning+" && kill -HUP $(cat ~/shell.pid)")
	update.shows("updated to " + version)
	w.runs("desk", version)

	w.openIdleShell("desk")
	updateNow := fromGuide("fleet update --all --or-order --canary 1 --now", "--test-stay-up", "1s")
	w.with(w.repacked("900.0.0"), func() { w.fails(fault.Partial, "stopped and disabled", updateNow...) })
	w.runs("box", "900.0.0")
	w.sh(h, "dana", shellIsRunning)
	w.runs("desk", "900.0.0")
	w.sh(h, "erin", shellIsRunning)

	w.joinByScript(h, "ira", "kiosk")
	w.sh(h, "root", "! pgrep -u mo -x agentd")
}

const shellIsRunning = "kill -0 $(cat ~/shell.pid)"

func (w *world) openIdleShell(machine string, flags ...string) {
	w.t.Helper()
	shell := []string{"--detach", "-t", "--", "sh", "-c", "echo $$ >~/shell.pid; exec sh"}
	w.must("fleet", slices.Concat([]string{"exec", machine}, flags, shell)...)
}

// setUpAndMove sets up a server on port 8443, moves its plane to port 443, and closes the first port. It returns the
// original arguments of fleet setup, which have the retired URL.
func (w *world) setUpAndMove(server *lab.Host) (setup []string) {
	w.sh(server, "root", "echo 'dana ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/dana")
	for _, name := range []string{"planed", "depotd"} { // the cached release has no server artifact to upload
		if err := server.Put("root", w.bin+"/"+name, "/usr/local/bin/"+name, 0o755); err != nil {
			w.t.Fatal(err)
		}
	}
	setup = []string{"setup", "dana@" + server.Addr(), "-i", w.lab.KeyPath(), "--fingerprint", w.fingerprint(server)}
	setup = append(setup, "--url", "https://"+server.Addr()+":8443")
	w.must("fleet", append(setup, "--yes")...)

	serve := func(flags string) {
		flags += " --test-floor 10s --test-silence 3h" // a stopped agent stays present, and so keeps its slot in a rollout
		w.sh(server, "root", `cat >/etc/systemd/system/planed.service.d/override.conf <<END
[Service]
ExecStart=
ExecStart=/usr/local/bin/planed serve --data /var/lib/fleet --check-interval 10s `+flags+`
END
systemctl daemon-reload && systemctl restart planed`)
	}
	serve("--listen :8443 --listen :443")
	w.must("fleet", "rotate", "url", "--to", "https://"+server.Addr())
	serve("")
	return setup
}

func (w *world) joinByScript(h *lab.Host, account, name string) {
	if r := w.runScript("fleet admit " + name); r.exit != 0 {
		w.t.Fatalf("cannot admit %s: %s", name, r)
	}
	if err := h.Put(account, w.dir+"/join-"+name+".sh", "join.sh", 0o700); err != nil {
		w.t.Fatal(err)
	}

	w.sh(h, account, "cd; sh join.sh")
	w.must("fleet", "wait", name, "--for", "ready", "--timeout", longTimeout)
}
