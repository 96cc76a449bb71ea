//go:build integration

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

// agentdVersion builds agentd with the given version.
func (w *world) agentdVersion(version string) string {
	w.t.Helper()
	out := filepath.Join(w.dir, "agentd-"+version)
	c := exec.Command("go", "build", "-trimpath", "-tags", "urfave_cli_no_docs",
		"-ldflags", "-s -w -buildid= -X main.version="+version, "-o", out, "fleet.example/fleet/cmd/agentd")
	c.Env = append(os.Environ(), "CGO_ENABLED=0")
	if text, err := c.CombinedOutput(); err != nil {
		w.t.Fatalf("cannot build agentd: %v: %s", err, text)
	}
	return out
}

// w.with calls do(). During this call, fleet uses the artifact b.
func (w *world) with(b signedBuild, do func()) {
	clean := w.env
	w.env = append(clean[:len(clean):len(clean)], "FLEET_ARTIFACT_DIR="+b.dir)
	defer func() { w.env = clean }()
	do()
}

// sys runs a program on this machine.
func (w *world) sys(name string, args ...string) {
	w.t.Helper()
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		w.t.Fatalf("%s %v: the command failed: %v, output %s", name, args, err, out)
	}
}

// w.runs waits until the machine is present and runs the given version of agentd. An agent that has stopped for an update
// stays present for a moment, so the lifecycle counts too.
func (w *world) runs(name, version string) {
	w.t.Helper()
	w.poll(name+" with version "+version, func() error {
		if m := w.show(name); m.Agent.Version != version || m.Presence != wire.Present || m.Lifecycle.State != wire.LifecycleRunning {
			return fmt.Errorf("%s, %s, %s", m.Agent.Version, m.Presence, m.Lifecycle.State)
		}
		return nil
	})
}

func (w *world) detach(name, script string) wire.Session {
	w.t.Helper()
	var s wire.Session
	out := w.must("fleet", "exec", "--detach", "--json", name, "--", "sh", "-c", script)
	if err := json.Unmarshal([]byte(out), &s); err != nil || s.ID == "" {
		w.t.Fatalf("want a session with an ID, got %s: %v", out, err)
	}
	return s
}

const dataGlob = "/home/dana/.local/share/fleet-agent/*"

func TestUpdateAndRollback(t *testing.T) { // R3, R4, R29, R34
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	first := w.install(h, "dana", "box")
	was := w.show("box").Agent.Version
	next := w.otherArtifact("v2-next", w.agentdVersion("v2-next"))
	broken := filepath.Join(w.dir, "broken-agentd")
	if err := os.WriteFile(broken, []byte("#!/bin/sh\nexit 1\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	bad := w.otherArtifact("v3-broken", broken)

	// An update with the same artifact changes nothing.
	w.must("fleet", "update", "box")
	w.runs("box", was)

	w.with(next, func() {
		// A running session defers the update.
		s := w.detach("box", "echo before; while [ ! -e go ]; do sleep 0.05; done; echo after")
		w.fails(8, "deferred", "update", "box")
		w.runs("box", was)

		// An install does not replace the version during a session either. It stores the new
		// version for a later update.
		if doc := w.install(h, "dana", "box"); !doc.IdentityMatched.PlaneRowConfirmed || doc.Machine.Agent.Version != was {
			t.Errorf("an install over a running session: %+v", doc)
		}

		w.runs("box", was)
		w.sh(h, "dana", "touch go")
		if got := w.must("fleet", "attach", "box", s.ID, "--from", "0"); got != "before\nafter\n" {
			t.Errorf("the session that deferred the update wrote %q", got)
		}

		w.must("fleet", "update", "box")
		w.runs("box", "v2-next")
		if got := w.must("fleet", "attach", "box", s.ID, "--from", "0"); got != "before\nafter\n" {
			t.Errorf("after the update the session's output is %q", got)
		}
	})

	if n := len(w.machines()); n != 1 || w.show("box").ID != first.Machine.ID {
		t.Errorf("the plane has %d machines, want only the first one", n)
	}

	// A rollback works while a session runs, and the session loses no output.
	s := w.detach("box", "echo before; while [ ! -e more ]; do sleep 0.05; done; echo after")
	w.must("fleet", "rollback", "box")
	w.runs("box", was)
	w.sh(h, "dana", "touch more")
	if got := w.must("fleet", "attach", "box", s.ID, "--from", "0"); got != "before\nafter\n" {
		t.Errorf("after the rollback the session's output is %q", got)
	}

	// A second rollback changes nothing, and so does a second --forward.
	w.fails(0, "already rolled back", "rollback", "box")
	w.runs("box", was)
	for range 2 {
		var forward wire.InstallResult
		if err := json.Unmarshal([]byte(w.must("fleet", "rollback", "box", "--forward", "--json")), &forward); err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(fmt.Sprint(forward.Steps), "v2-next") || forward.Artifact.Version != "v2-next" {
			t.Errorf("the result does not name the version: %+v, %+v", forward.Steps, forward.Artifact)
		}
	}
	w.runs("box", "v2-next")
	w.must("fleet", "rollback", "box")

	// If the new version never sends a check-in, the machine returns to the former version. Later
	// rollbacks do not select the failed version.
	w.with(bad, func() { w.fails(1, "was rolled back to the previous version", "update", "box") })
	w.runs("box", was)
	if r := w.run("fleet", "exec", "box", "--", "echo", "alive"); r.out != "alive\n" {
		t.Errorf(`want the output "alive", got %s`, r)
	}
	if p := w.sh(h, "dana", "readlink "+dataGlob+"/current "+dataGlob+"/previous"); strings.Contains(p, bad.id) {
		t.Errorf("a link still names the broken version:\n%s", p)
	}
	w.fails(0, "already rolled back", "rollback", "box") // nor the version that an earlier rollback has left
	w.must("fleet", "rollback", "box", "--forward")
	w.runs("box", "v2-next")
	w.must("fleet", "update", "box")
	w.runs("box", was)

	if got := strings.Fields(w.sh(h, "dana", "ls "+dataGlob+"/versions")); len(got) != 2 {
		t.Errorf("unneeded versions are kept: %q", got)
	}

	// Simulate an update that was interrupted after it switched the link "current" and before
	// the restart. The next update finishes it.
	w.sh(h, "dana", "cd "+dataGlob+" && ln -s versions/"+next.id+" c.new && mv -T c.new current")
	w.with(next, func() { w.must("fleet", "update", "box") })
	w.runs("box", "v2-next")

	// The latch survives update and rollback.
	w.must("fleet", "stop", "box")
	w.must("fleet", "wait", "box", "--for", "stopped", "--timeout", longTimeout)
	w.nothing(h, "dana", "pgrep -x agentd") // wait for the exit, because the agent answers requests until then
	for _, verb := range []string{"update", "rollback", "restart"} {
		w.fails(9, "stopped by a user", verb, "box")
		if got := w.sh(h, "dana", "ls "+dataGlob+"/latch >/dev/null && echo latched; pgrep -x agentd || true"); got != "latched\n" {
			t.Errorf("fleet %s removed the latch or started the agent: %q", verb, got)
		}
	}
	w.must("fleet", "start", "box")
	w.runs("box", "v2-next")
	w.refusedUpdates(h)
	w.updatesOnConnect(h)
}

// muteArtifact builds a version whose agentd runs but cannot reach the plane.
func (w *world) muteArtifact(name string) signedBuild {
	w.t.Helper()
	mute := filepath.Join(w.dir, name+"-mute-agentd")
	script := `#!/bin/sh
own=$(dirname "$0")
[ -x "$own/real" ] || cp "$own/../../current/agentd" "$own/real"
[ "$1" != proxy ] || exec "$own/real" "$@" # or the install would notice the dead proxy and turn it off
HTTPS_PROXY=http://127.0.0.1:9 exec "$own/real" "$@"
`

	if err := os.WriteFile(mute, []byte(script), 0o755); err != nil {
		w.t.Fatal(err)
	}

	return w.otherArtifact(name, mute)
}

// TestMachineRecoversFromInterruptedUpdate kills fleet and cuts the power of the machine during
// an update. The machine returns by itself with a working version.
func TestMachineRecoversFromInterruptedUpdate(t *testing.T) { // R4, R29
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	w.install(h, "dana", "box")
	was := w.show("box").Agent.Version
	mute := w.muteArtifact("8.1.0")

	tried := func() error {
		out := w.sh(h, "dana", dataGlob+"/current/agentd status --json")
		if !strings.Contains(out, mute.id) {
			return errors.New(out)
		}
		return nil
	}

	current := func() string { return w.sh(h, "dana", "readlink "+dataGlob+"/current") }
	former := current()

	// cutOff runs fleet, and kills it as soon as tried() reports that the machine is running another version on
	// trial.
	cutOff := func(tried func() error, args ...string) {
		t.Helper()
		before := current()
		c := w.cmd(t.Context(), "fleet", args...)
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}

		w.poll("the other version", tried)
		c.Process.Kill()
		c.Wait()
		if now := current(); now != before {
			t.Errorf("fleet %s: before the first check, current names %s, not %s", args[0], now, before)
		}
	}

	powerCut := func() {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), hangAfter)
		defer cancel()
		if err := h.PowerCut(ctx); err != nil {
			t.Fatal(err)
		}
		if err := h.Start(ctx); err != nil {
			t.Fatal(err)
		}
	}

	w.with(mute, func() { cutOff(tried, "update", "box") })
	powerCut()
	w.runs("box", was)

	// `fleet install` also runs a new version on trial. If fleet is killed during the trial, a person can return to
	// the former version at once with `fleet rollback`.
	w.with(mute, func() { cutOff(tried, w.installArgs(h, "dana", "box")...) })
	w.must("fleet", "rollback", "box")
	w.fails(0, "already rolled back", "rollback", "box")
	if tried() == nil || current() != former {
		t.Errorf("after a rollback the new version still runs, or current names %s, not %s", current(), former)
	}

	// This request gives the new version ten seconds to send a check-in. After that, the machine
	// returns to the former version without help from fleet.
	w.sh(h, "dana", `body='{"artifact":"`+mute.id+`","within_s":10}'
agentd=$(echo `+dataGlob+`/current/agentd)
printf 'POST /v1/update HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer %s\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s' "$($agentd token)" ${#body} "$body" | $agentd bridge`)
	w.poll("the new version", tried)
	w.poll("the former version", func() error {
		if tried() == nil {
			return errors.New("the new version still runs")
		}
		return nil
	})
	if held := strings.TrimSpace(w.sh(h, "dana", "cat "+dataGlob+"/held")); held != mute.id {
		t.Errorf("the file held contains %q", held)
	}

	// If an install brings a version that cannot send check-ins, the machine returns to the former
	// version.
	w.with(mute, func() { w.fails(1, "was rolled back to the previous version", w.installArgs(h, "dana", "box")...) })
	w.runs("box", was)
	if now := current(); now != former {
		t.Errorf("after an install of a version that does not check in, current names %s, not %s", now, former)
	}

	// The machine also undoes a rollback if the older version cannot send a check-in. To cause that,
	// the test stops the plane during the rollback.
	w.with(w.otherArtifact("v2-next", w.agentdVersion("v2-next")), func() { w.must("fleet", "update", "box") })
	w.stopPlane()
	cutOff(func() error {
		if out := w.sh(h, "dana", dataGlob+"/current/agentd status --json"); !strings.Contains(out, strings.TrimSpace(path.Base(former))) {
			return errors.New(out)
		}
		return nil
	}, "rollback", "box")
	powerCut()
	booted := time.Now()
	w.startPlane()
	w.poll("a check after the boot", func() error { // until then, the plane shows what it knew before it was stopped
		if last := w.show("box").LastCheck; last.Before(booted) {
			return fmt.Errorf("the last one was at %v", last)
		}
		return nil
	})
	w.runs("box", "v2-next")
	w.must("fleet", "rollback", "box")
	w.runs("box", was)
}

// w.versions lists the versions on the machine, and the links to them. It leaves out copies and temporary files in the
// data directory, which the agent writes and removes at any moment.
func (w *world) versions(h *lab.Host) string {
	w.t.Helper()
	return w.sh(h, "dana",
		"cd "+dataGlob+" && readlink current previous; ls -A -I receipt -I plane-time -I bell.json -I '*.copy' -I '.*.fleet-tmp-*'; ls -A versions; cat held 2>/dev/null; true")
}

// refusedUpdates tries updates that are refused or undone. The machine has the same version
// before and after them.
func (w *world) refusedUpdates(h *lab.Host) {
	t := w.t
	before := w.versions(h)
	// Artifacts without a trusted signature change nothing.
	stranger := filepath.Join(w.dir, "stranger")
	w.sys("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", stranger)
	foreign := w.otherArtifactBy("8.0.0", w.agentdVersion("8.0.0"), stranger)
	w.with(foreign, func() { w.fails(9, "not trusted", "update", "box") })
	w.sys("rm", filepath.Join(foreign.dir, "fleet-agent-linux-"+runtime.GOARCH+".json.sig"))
	w.with(foreign, func() { w.fails(9, "not signed", "update", "box") })
	if after := w.versions(h); after != before {
		t.Errorf("an artifact without a trusted signature changed the machine:\n%s\n%s", before, after)
	}

	// If a new version runs but cannot reach the plane, the machine returns to the former
	// version. It records the failed version in the file "held".
	cannot := w.muteArtifact("8.1.0")
	w.with(cannot, func() { w.fails(1, "was rolled back to the previous version", "update", "box") })
	w.runs("box", "v2-next")
	if got := w.sh(h, "dana", "cat "+dataGlob+"/held"); strings.TrimSpace(got) != cannot.id {
		t.Errorf("the file held contains %q", got)
	}

	if r := w.run("fleet", "exec", "box", "--", "echo", "alive"); r.out != "alive\n" {
		t.Errorf(`want the output "alive", got %s`, r)
	}

	// Simulate an update that was interrupted and left a version that does not run. A
	// person can roll it back. The program ends by SIGKILL, which the guard does not count as a crash. Otherwise, the guard
	// could leave the version first.
	w.sh(h, "dana", "cd "+dataGlob+` && was=$(readlink current) && bad=versions/$(printf 'b%.0s' $(seq 64)) && cp -a $was $bad &&
rm $bad/agentd && printf '#!/bin/sh\nkill -KILL $$\n' > $bad/agentd && chmod 755 $bad/agentd && ln -sfn $was previous && ln -sfn $bad current`)
	w.sh(h, "dana", "XDG_RUNTIME_DIR=/run/user/$(id -u) systemctl --user restart 'fleet-agent*' || true")
	w.must("fleet", "rollback", "box")
	w.runs("box", "v2-next")
	if r := w.run("fleet", "exec", "box", "--", "echo", "alive"); r.out != "alive\n" {
		t.Errorf(`want the output "alive", got %s`, r)
	}
}

// updatesOnConnect checks automatic updates, which start when fleet connects.
func (w *world) updatesOnConnect(h *lab.Host) {
	t := w.t
	older := w.otherArtifact("8.3.0", w.agentdVersion("8.3.0"))
	newer := w.otherArtifact("8.4.0", w.agentdVersion("8.4.0"))
	// Concurrent updates run one after the other, and the installed version is complete.
	var wg sync.WaitGroup
	for _, b := range []signedBuild{older, newer} {
		wg.Go(func() {
			own := *w
			own.env = append(slices.Clone(w.env), "FLEET_ARTIFACT_DIR="+b.dir)
			if r := own.run("fleet", "update", "box"); r.exit != 0 {
				t.Errorf("a concurrent update: %s", r)
			}
		})
	}
	wg.Wait()
	w.with(older, func() { w.must("fleet", "update", "box", "--yes") })
	w.runs("box", "8.3.0")

	w.startMux()
	update := func() (u wire.MuxAgentUpdate) {
		for _, c := range w.mux().Connections {
			for _, u := range c.AgentUpdates {
				return u
			}
		}
		return u
	}

	await := func(state string) {
		t.Helper()
		w.poll("an update that is "+state, func() error {
			if u := update(); u.State != state {
				return fmt.Errorf("%+v", u)
			}
			return nil
		})
	}

	reconnect := func() { w.must("fleet", "mux", "stop"); w.must("fleet", "mux", "start") }
	clean := w.env
	w.env = append(slices.Clone(clean), "FLEET_ARTIFACT_DIR="+newer.dir, "FLEET_UPDATES=notice")

	first := w.run("fleet", "exec", "box", "--", "true") // if this command is slow, it already prints the notice
	if first.exit != 0 {
		t.Fatalf("run: got %v, want first.exit = 0", first)
	}

	await(wire.UpdateAvailable)
	if r := w.run("fleet", "exec", "box", "--", "echo", "out"); r.exit != 0 || r.out != "out\n" ||
		!strings.Contains(first.err+r.err, "fleet update box installs 8.4.0") {
		t.Errorf("fleet exec does not print the notice about the new version: %s", r)
	}

	if r := w.run("fleet", "exec", "box", "--", "echo", "out"); r.err != "" {
		t.Errorf("the notice is repeated: %s", r)
	}

	// By default, an update waits for running sessions, which lose no output.
	s := w.detach("box", "echo before; while [ ! -e enough ]; do sleep 0.05; done; echo after")
	w.env = append(slices.Clone(clean), "FLEET_ARTIFACT_DIR="+newer.dir)
	reconnect()
	w.must("fleet", "sessions", "box") // the new connection starts the update
	await(wire.UpdateDeferred)
	w.runs("box", "8.3.0")
	w.sh(h, "dana", "touch enough")
	w.runs("box", "8.4.0")
	await(wire.UpdateDone)
	if r := w.run("fleet", "attach", "box", s.ID, "--from", "0"); r.exit != 0 ||
		r.out != "before\nafter\n" || !strings.Contains(r.err, "was updated from 8.3.0 to 8.4.0") {
		t.Errorf("an attached session after an automatic update: %s", r)
	}

	// An automatic update never installs an older version. It also does not install a version
	// again after a person rolled it back.
	w.env = append(slices.Clone(clean), "FLEET_ARTIFACT_DIR="+older.dir)
	reconnect()
	w.must("fleet", "exec", "box", "--", "true")
	w.must("fleet", "rollback", "box")
	w.runs("box", "8.3.0")
	w.env = append(slices.Clone(clean), "FLEET_ARTIFACT_DIR="+newer.dir)
	reconnect()
	w.must("fleet", "exec", "box", "--", "true")
	await(wire.UpdateExcluded)
	w.runs("box", "8.3.0")
	w.must("fleet", "update", "box")
	w.runs("box", "8.4.0")
	w.env = clean
}

func TestUpdateNamesVersionsAndAsksBeforeDowngrade(t *testing.T) { // R4
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	w.install(h, "dana", "box")
	was := w.show("box").Agent.Version
	prints := func(want string, args ...string) {
		t.Helper()
		if r := w.run("fleet", args...); r.exit != 0 || !strings.Contains(r.String(), want) {
			t.Errorf("fleet %v: want %q, got %s", args, want, r)
		}
	}
	next := w.repacked("900.0.0")
	older := w.repacked("899.0.0")
	prints("would keep "+was, "update", "box", "--dry-run")
	w.with(next, func() {
		prints("would update from "+was+" to 900.0.0\n", "update", "--all", "--dry-run")
		w.runs("box", was)
		w.must("fleet", "update", "box")
	})
	w.runs("box", "900.0.0")
	prints("box", "ls", "--agent-version", "900.0.0")

	w.with(older, func() {
		prints(`"changes":[{"field":"version","from":"900.0.0","to":"899.0.0"}]`, "update", "--all", "--dry-run", "--jsonl", "--yes")
		prints("would keep 900.0.0, which is newer", "update", "--all", "--dry-run")
		prints("skipped, because it runs 900.0.0", "update", "box")
		prints("skipped, because it runs 900.0.0", "update", "--all", "--or-order", "--canary", "1", "--jsonl")
		a := w.atTerminal("update", "box")
		io.WriteString(a.keys, "no\n")
		if exit := <-a.exit; exit != 9 || !strings.Contains(a.screen.String(), "box from 900.0.0 to 899.0.0") {
			t.Errorf("want exit 9 after the question, got %d: %s", exit, a.screen.String())
		}
		w.runs("box", "900.0.0")
		prints("downgrades the agent on 1 machine", "update", "box", "--yes")
	})
	w.runs("box", "899.0.0")
}

func TestRepeatedUpdateJudgesCanary(t *testing.T) { // R4
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	w.install(h, "dana", "box")
	w.vendor("bad", "fleet-probe-bad-call-crash")
	w.must("fleet", "plugin", "install", w.dir+"/fleet-probe-bad-call-crash")
	const blame = "the update broke probe-bad-call-crash"
	awaitProbe := func(wantsFailure bool) {
		t.Helper()
		w.poll("the state of the probe", func() error {
			blockers := w.show("box").Readiness.Blockers
			if fails := wire.FindBlocker(blockers, wire.CodeProbeFailed) != nil; fails != wantsFailure {
				return fmt.Errorf("got the blockers %v", blockers)
			}
			return nil
		})
	}

	// The second run finishes the rollback that the interrupted one would have made.
	first := w.cmd(t.Context(), "fleet", "update", "box", "--canary", "1", "--test-stay-up", "4m")
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	awaitProbe(true)
	if err := first.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if first.Wait() == nil {
		t.Fatal("the interrupted update succeeded")
	}
	if r := w.fails(1, blame, "update", "box", "--canary", "1", "--test-stay-up", "1s"); !strings.Contains(r.err, "rolled back") {
		t.Errorf("want a rollback, got %s", r)
	}
	awaitProbe(false)

	// Without --canary, the update fails too, each time, but the version stays until the user decides.
	rollback := "fleet rollback " + w.show("box").ID
	for range 2 {
		w.fails(1, rollback, "update", "box")
		w.fails(1, rollback, "update", "box", "--canary", "1", "--test-stay-up", "1s")
	}
	awaitProbe(true)
	w.shows("a probe failed", "show", "box")
	w.shows("then run fleet probe box", "probe", "box", "--json")

	// A probe that failed before an update is not blamed on it, in the first run or the second.
	w.with(w.repacked("900.0.0"), func() {
		w.must("fleet", "update", "box")
		w.must("fleet", "update", "box", "--canary", "1", "--test-stay-up", "1s")
	})
}
