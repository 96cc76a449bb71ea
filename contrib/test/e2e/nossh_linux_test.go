//go:build integration

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

// repacked returns an artifact with the programs of this source tree under another version.
func (w *world) repacked(version string) signedBuild {
	w.t.Helper()
	w.sys("tar", "-xzf", filepath.Join(bin, "artifacts", "fleet-agent-linux-"+runtime.GOARCH+".tar.gz"), "-C", w.dir, "agentd")
	return w.otherArtifact(version, filepath.Join(w.dir, "agentd"))
}

// followsGuideWithoutSSH types the commands of docs/guides/nossh.md. The caller has chosen a depot that keeps its
// objects in depotDir.
func (w *world) followsGuideWithoutSSH(depotDir string) {
	w.t.Helper()
	text, err := os.ReadFile("../../../docs/guides/nossh.md")
	if err != nil {
		w.t.Fatal(err)
	}
	page := string(text)
	h := w.host(lab.HostSpec{})
	w.sh(h, "root", "systemctl disable --now ssh")
	w.typesSection(readMatching(w.t, "../../../docs/guides/machines.md"), "Add a machine without SSH")
	script := filepath.Join(w.dir, "join-kiosk.sh")
	if st, err := os.Stat(script); err != nil || st.Mode().Perm() != 0o700 {
		w.t.Fatalf("the join script: got %v, error %v; want a file with mode 0700", st, err)
	}
	if err := h.Put("dana", script, "join-kiosk.sh", 0o700); err != nil {
		w.t.Fatal(err)
	}
	w.sh(h, "dana", "cd; sh join-kiosk.sh && ./join-kiosk.sh") // it is safe to repeat

	if out := w.typesSection(page, "Work on it"); !strings.Contains(out, "kiosk: published: Soup of the day: lentils\n") {
		w.t.Errorf("the output of the script is missing: %s", out)
	}
	w.wantFile("reports/kiosk/report.txt", "5 /home/dana/site/menu.txt\n")
	next := w.repacked("900.0.0")
	w.with(next, func() { w.typesSection(page, "Keep it up to date") })
	console{w, h, "dana", dataGlob}.runsBuild(next)
	w.runs("kiosk", "900.0.0")

	w.typesSection(page, "Remove it")
	w.nothing(h, "dana", "ls -d "+dataGlob+" 2>/dev/null || true")
	if n := len(w.machines()); n != 0 {
		w.t.Errorf("the plane has %d machines, want none", n)
	}
	for _, secret := range []string{"lentils", "menu.txt", "FLEET_AGENTD"} {
		w.wantNowhere(secret, w.dir+"/plane", depotDir)
	}
}

func TestGuideWithoutSSHWorks(t *testing.T) { // R4, R39
	t.Parallel()
	w := newWorld(t)
	w.startTeam()
	w.followsGuideWithoutSSH(w.dir + "/depot")
}

// The machine "near" has SSH. The link of "far" leads to a host whose sshd is down.
func TestUpkeepUsesSSHOrElseAnOrder(t *testing.T) { // R4, R37
	tier.BeforeRelease(t)
	t.Parallel()
	w := newWorld(t)
	near, far := w.host(lab.HostSpec{}), w.host(lab.HostSpec{Name: "far"})
	w.install(near, "dana", "near")
	w.install(far, "dana", "far")
	w.sh(far, "root", "systemctl disable --now ssh")
	w.must("fleet", "wait", "--all", "--for", "ready", "--timeout", longTimeout)
	was := w.show("far").Agent.Version
	atFar := console{w, far, "dana", dataGlob}
	w.fails(2, "--expires needs --or-order", "update", "--all", "--or-order=false", "--expires", "1h")

	next := w.repacked("900.0.0")
	w.with(next, func() { w.fails(3, "require a depot", "update", "far", "--or-order") })
	use, _ := w.startDepot()
	w.must("fleet", use...)
	broken := w.otherArtifact("901.0.0", w.saveScript("broken", "#!/bin/sh\nexit 1\n"))
	w.with(broken, func() {
		w.fails(3, "0 ok, 1 failed, 1 not begun", "update", "--all", "--or-order", "--canary", "1", "--max-failed", "1")
	})
	w.runs("far", was)

	w.vendor("bad", "fleet-probe-bad-call-crash")
	w.must("fleet", "plugin", "install", w.dir+"/fleet-probe-bad-call-crash")
	w.fails(1, "the update broke probe-bad-call-crash", "update", "far", "--or-order", "--canary", "1", "--test-stay-up", "1s")
	w.must("fleet", "plugin", "rm", "bad-call-crash")
	w.awaitCheckIn("far") // until then, the plane may still list the plugin

	w.with(next, func() {
		if out := w.must("fleet", "update", "far", "--or-order", "--dry-run", "--jsonl"); !strings.Contains(out, `"to":"900.0.0"`) {
			t.Errorf("the dry run does not name the version: %s", out)
		}
		w.fails(0, "2 ok, 0 failed", "update", "--all", "--or-order", "--canary", "1", "--test-stay-up", "2s")
		w.runs("near", "900.0.0")
		w.runs("far", "900.0.0")
		w.fails(0, "far: already runs 900.0.0", "update", "far", "--or-order")
	})
	if orders := w.must("fleet", "order", "ls", "--machine", "near", "--jsonl"); orders != "" {
		t.Errorf("a machine with SSH has got an order: %s", orders)
	}
	w.fails(0, "far: skipped, because it runs 900.0.0", "update", "far", "--or-order")
	atFar.gets("older.sh", w.repacked("899.0.0"))
	atFar.types(`$agentd update --no-downgrade --signed-by '`+w.readFile("artifact-key.pub")+`' older.sh`, 9, "keeps version 900.0.0")
	for range 2 {
		w.fails(0, "1 ok", "rollback", "far", "--or-order")
		w.runs("far", was)
	}
	t.Run("asleep", func(t *testing.T) { w.as(t).repeatsUpkeepWhileAway(far, broken, was) })

	started := func() string { return atFar.types("$agentd status --json | grep started_at", 0, "started_at") }
	before := started()
	w.must("fleet", "restart", "far", "--or-order")
	if started() == before {
		t.Error("the agent has not restarted")
	}
	w.fails(7, "1 failed", "proxy", "set", "far", "--or-order", "--proxy", "http://127.0.0.1:1")
	atFar.types("$agentd sessions", 0, "exited")

	t.Run("signers", func(t *testing.T) { w.as(t).changesSignersInSequence(far) })
}

// repeatsUpkeepWhileAway takes back an update that waits, and gives a rollback twice. The machine runs the version of this
// fleet, and its previous one is 900.0.0.
func (w *world) repeatsUpkeepWhileAway(far *lab.Host, broken signedBuild, version string) {
	whileAway := func(do func()) {
		w.sh(far, "root", "systemctl stop user@$(id -u dana)")
		w.must("fleet", "wait", "far", "--for", "stopped", "--timeout", longTimeout)
		do()
		if n := w.show("far").Orders.Waiting; n != 1 {
			w.t.Errorf("%d orders wait, want 1", n)
		}

		w.sh(far, "root", "systemctl start user@$(id -u dana)")
		w.poll("the end of the orders", func() error {
			if n := w.show("far").Orders; n != (wire.MachineOrders{}) {
				return fmt.Errorf("%+v", n)
			}
			return nil
		})
	}

	whileAway(func() {
		w.with(broken, func() { w.fails(8, "1 waiting", "update", "far", "--or-order") })
		w.fails(8, "1 waiting", "update", "far", "--or-order")
	})

	w.runs("far", version)
	whileAway(func() {
		w.fails(8, "1 waiting", "rollback", "far", "--forward", "--or-order")
		w.fails(8, "1 waiting", "rollback", "far", "--forward", "--or-order")
	})
	w.runs("far", "900.0.0")
}

func (w *world) readFile(name string) string {
	w.t.Helper()
	text, err := os.ReadFile(filepath.Join(w.dir, name))
	if err != nil {
		w.t.Fatal(err)
	}
	return strings.TrimSpace(string(text))
}

// changesSignersInSequence lets a removal overtake an earlier addition, as a plane could.
func (w *world) changesSignersInSequence(far *lab.Host) {
	atFar := console{w, far, "dana", dataGlob}
	key := w.dir + "/colleague"
	w.sys("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "colleague", "-f", key)
	w.fails(0, "2 ok", "signers", "add", "--all", "--or-order", "--key", key+".pub")
	fingerprint := strings.Fields(atFar.types("$agentd signers ls | grep colleague", 0, "SHA256:"))[0]

	w.must("fleet", "run", "far", "--detach", "--", "sh", "-c", "until rm go 2>/dev/null; do sleep 0.1; done")
	late := w.cmd(w.t.Context(), "fleet", "signers", "add", "far", "--or-order", "--key", key+".pub")
	var said lockedBuffer
	late.Stdout, late.Stderr = &said, &said
	if err := late.Start(); err != nil {
		w.t.Fatal(err)
	}

	w.poll("the addition to wait", func() error {
		if n := w.show("far").Orders; n.Waiting != 1 || n.Running != 1 {
			return fmt.Errorf("%+v", n)
		}
		return nil
	})

	w.fails(0, "2 ok", "signers", "rm", "--all", "--or-order", "--key", fingerprint)
	w.sh(far, "dana", "touch go")
	if late.Wait() == nil || !strings.Contains(said.String(), "after this change was signed") {
		w.t.Errorf("want the older addition to fail, got %s", said.String())
	}

	atFar.types("$agentd signers ls | grep -c colleague", 1, "0")
	w.fails(0, "1 ok", "signers", "rm", "far", "--or-order", "--key", fingerprint)
	w.fails(0, "1 ok", "signers", "add", "far", "--or-order", "--key", key+".pub")
	atFar.types("$agentd signers ls", 0, "colleague")
	w.wantSequence(w.must("fleet", "order", "ls", "--machine", "far"), "(change of signers)", "(upkeep)", "(update)")
}
