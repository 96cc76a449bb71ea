//go:build integration

package e2e

import (
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/core/cli/support/agentmaint"
)

// newWorldWithoutSSH returns a world with a depot, and the console of its machine "box", whose sshd is down.
func newWorldWithoutSSH(t *testing.T) (*world, console) {
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	w.install(h, "dana", "box")
	use, _ := w.startDepot()
	w.must("fleet", use...)
	w.sh(h, "root", "systemctl disable --now ssh")
	w.must("fleet", "wait", "box", "--for", "ready", "--timeout", longTimeout)
	return w, console{w, h, "dana", dataGlob}
}

func TestOrderIsRunByArrivingVersion(t *testing.T) { // R3, R4
	t.Parallel()
	w, dana := newWorldWithoutSSH(t)
	was := w.show("box").Agent.Version

	t.Log("a version that does not start changes nothing, even if it exits with 0")
	started := dana.types("$agentd status --json | grep started_at", 0, "started_at")
	w.with(w.otherArtifact("901.0.0", w.saveScript("silent", "#!/bin/sh\n")), func() {
		w.fails(1, "nothing was changed", "update", "box", "--or-order")
	})
	dana.types("$agentd status --json | grep started_at", 0, started)
	dana.types("ls -A "+dataGlob+"/versions | wc -l", 0, "1\n")

	t.Log("an update repairs a faulty updater")
	next := w.repacked("900.0.0")
	dana.gets("next.sh", next)
	dana.types("cd "+dataGlob+"/current && mv fleet-plugins ~ && printf '#!/bin/sh\\n[ \"$1\" != maintain ] && exec ~/fleet-plugins \"$@\"\\n' >fleet-plugins"+
		" && chmod +x fleet-plugins && $agentd update ~/next.sh", 1, "cannot run")
	w.with(next, func() { w.fails(0, "by hard links", "update", "box", "--or-order") })
	w.runs("box", "900.0.0")
	dana.runsBuild(next)
	w.nothing(dana.h, "dana", "find "+dataGlob+"/sessions -name 'agentd*'; find "+dataGlob+"/versions -name '.*'")

	t.Log("the installed version, which is the newer one, runs a downgrade")
	w.fails(0, "by copy", "update", "box", "--or-order", "--yes")
	w.runs("box", was)
}

// The old agent has neither --now nor --overwrite-service-files.
func TestOldAgentIsUpdatedBesideSession(t *testing.T) { // R4, R34
	t.Parallel()
	lab.Need(t)
	before := newWorldOf(t, released.Third.Need(t).Bin)
	h := before.host(lab.HostSpec{})
	before.install(h, "dana", "box")
	before.must("fleet", "wait", "box", "--for", "ready", "--timeout", longTimeout)
	before.detach("box", "until [ -e go ]; do sleep 0.1; done; touch survived")
	before.sh(h, "root", "systemctl disable --now ssh")

	w := before.upgradePlane()
	use, _ := w.startDepot()
	w.must("fleet", use...)
	w.must("fleet", "update", "box", "--or-order", "--now", "--overwrite-service-files")
	console{w, h, "dana", dataGlob}.awaitUpdated("box")
	w.nothing(h, "dana", "cd; touch go; ls survived 2>&1 >/dev/null")
}

// killAtStepScript runs the update script in $0, and kills the holder of the install lock when it reports the step $1.
const killAtStepScript = `at=$1; shift
sh -c "$0" agentd "$@" 2>&1 | while read -r step rest; do
  [ "$step" = "$at" ] || continue
  read -r holder _ <"${FLEET_AGENTD%/current/agentd}/install.lock"
  kill -KILL "$holder"
  echo "reached $step"
done`

func TestArrivingVersionKilledAfterEveryStep(t *testing.T) { // R4, R6
	t.Parallel()
	w, dana := newWorldWithoutSSH(t)
	was := w.show("box").Agent.Version
	next := w.repacked("900.0.0")
	name := "fleet-agent-linux-" + runtime.GOARCH
	base := filepath.Join(next.dir, name)

	for _, step := range []string{"lock", "idle", "upload", "verify", "restart", "first-check"} {
		out := w.must("fleet", "run", "box", "--file", base+".json", "--file", base+".json.sig", "--file", base+".tar.gz", "--",
			"sh", "-c", killAtStepScript, agentmaint.UpdateScript, step, "--signed-by", w.readFile("artifact-key.pub"), name+".json")
		if !strings.Contains(out, "reached "+step) {
			t.Fatalf("the update did not reach the step %s: %s", step, out)
		}

		t.Logf("after a death at %s, the machine settles on one version by itself, and the same update finishes the job", step)
		w.nothing(dana.h, "dana", "pgrep -u dana -af 'agentd overse[e]'; cd "+dataGlob+
			` && current/agentd status --json | grep -qF "$(basename "$(readlink current)")" || echo another version runs`)
		w.awaitCheckIn("box")
		w.with(next, func() { w.must("fleet", "update", "box", "--or-order") })
		w.runs("box", "900.0.0")
		dana.runsBuild(next)

		w.must("fleet", "rollback", "box", "--or-order")
		w.runs("box", was)
		dana.types("cd "+dataGlob+" && rm -r previous held rolled-back versions/"+next.id, 0, "")
	}
}

// The join script of the previous release leaves a newer agent in place, and has that agent register its service.
func TestReleasedJoinScriptRepairsNewerAgent(t *testing.T) { // R4, R29
	t.Parallel()
	w := newWorld(t)
	dana := console{w, w.host(lab.HostSpec{}), "dana", dataGlob}
	dana.joins("box", "")
	dana.gets("old.sh", signedBuild{dir: filepath.Join(released.Latest.Need(t).Bin, "artifacts")})

	const systemctl = "XDG_RUNTIME_DIR=/run/user/$(id -u) systemctl --user "
	dana.types(systemctl+"disable --now fleet-agent && sh old.sh && "+systemctl+"is-enabled fleet-agent", 0, "the agent keeps version")
	w.runs("box", w.currentVersion())
	dana.types("$agentd stop && sh old.sh", 9, "a user stopped it")
}

// A provisioning service has no HOME, and a small device has neither stat nor getent.
func TestJoinNeedsLittleAndKeepsPlugins(t *testing.T) { // R1, R4, R7
	t.Parallel()
	w := newWorld(t)
	dana := console{w, w.host(lab.HostSpec{}), "dana", dataGlob}
	w.sh(dana.h, "root", "rm /usr/bin/stat /usr/bin/getent")
	dana.gets("next.sh", w.repacked("900.0.0"))
	w.vendor("fleet-probe-acme", "fleet-probe-acme")
	w.must("fleet", "plugin", "install", w.dir+"/fleet-probe-acme")
	dana.gets("fleet-join.sh", signedBuild{})

	admit := func(name string) string {
		w.must("fleet", "admit", name, "--out", w.dir+"/admissions")
		dana.getsAdmission(name)
		return " --admission " + name + ".admission"
	}
	dana.types("env -i PATH=$PATH PROVISIONING_SECRET=x sh fleet-join.sh --service-manager plain"+admit("box"), 0, "enrolled")
	dana.types("for pid in $(pgrep -u dana -x agentd); do cat /proc/$pid/environ; done | grep -c PROVISIONING_SECRET", 1, "0\n")

	t.Log("a deleted machine joins again, but keeps its version if the newer bundle has no probe")
	w.must("fleet", "delete", "box")
	dana.types("sh next.sh"+admit("again"), 9, "probe-acme")
	w.runs("again", w.currentVersion())
}
