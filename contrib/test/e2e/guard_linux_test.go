//go:build integration

package e2e

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

// TestFailingVersionIsLeft starts with services that the second release has registered, so it also shows how they get
// the guard.
func TestFailingVersionIsLeft(t *testing.T) { // R4, R29
	tier.BeforeRelease(t)
	t.Parallel()
	lab.Need(t)
	before := newWorldOf(t, released.Second.Need(t).Bin)
	h := before.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "erin"}}})
	oldest := before.install(h, "dana", "box").Artifact.Version
	before.install(h, "erin", "by-cron", "--service-manager", "plain")
	now := before.upgradePlane()
	agentd := now.agentdVersion("9.0.0")
	good := now.otherArtifact("9.0.0", agentd)
	bad := now.otherArtifact("9.1.0", agentd)
	box := guarded{now, h, "dana", "box"}

	t.Log("the update adds the guard")
	box.update(good)
	box.awaitUnit("ExecStartPre", func(value string) bool { return strings.Contains(value, "/guard") })
	now.nothing(h, "dana", "ls "+dataGlob+"/service-change.json 2>/dev/null; pgrep -u dana -a fleet-plugins")
	box.crashUntil(oldest)

	t.Log("the released agent satisfies the watchdog")
	box.setWatchdog("8")
	first := box.unit("WatchdogTimestampMonotonic")
	box.awaitUnit("WatchdogTimestampMonotonic", func(value string) bool { return value != first })
	box.setWatchdog("180")

	t.Log("a version that crashes is left, and sessions continue")
	box.update(good, bad)
	session := now.detach("box", "until [ -e go ]; do sleep 0.1; done; echo survived")
	box.crashUntil("9.0.0")
	box.awaitWarning("version 9.1.0 kept crashing")
	if held := box.inData("cat held"); held != bad.id {
		t.Errorf("automatic updates skip %q, want %s", held, bad.id)
	}
	now.sh(h, "dana", "touch go")
	if out := now.must("fleet", "attach", "box", session.ID); out != "survived\n" {
		t.Errorf("the session wrote %q", out)
	}

	t.Log("a program with a flipped bit is left, and an update repairs it")
	box.update(bad)
	box.awaitWarning("")
	box.replaceProgram(`cp current/agentd new && printf '\176' | dd of=new conv=notrunc`) // an ELF file begins with \177
	now.runs("box", "9.0.0")
	box.awaitWarning("version 9.1.0 is damaged")
	box.update(bad)

	t.Log("a hung agent is restarted")
	box.setWatchdog("8")
	hung := box.awaitAgent("")
	now.sh(h, "dana", "kill -STOP "+hung)
	box.awaitAgent(hung)

	t.Log("plain gets the guard with an update")
	byCron := guarded{now, h, "erin", "by-cron"}
	byCron.update(good, bad)
	byCron.replaceProgram(": >new && chmod 755 new")
	now.runs("by-cron", "9.0.0")
	byCron.update(bad)
	byCron.crashUntil("9.0.0")
	byCron.awaitWarning("version 9.1.0 kept crashing")
}

// guarded is one machine of TestFailingVersionIsLeft.
type guarded struct {
	*world
	h             *lab.Host
	account, name string
}

func (g guarded) inData(script string) string {
	g.t.Helper()
	return strings.TrimSpace(g.sh(g.h, g.account, "cd .local/share/fleet-agent/* && "+script))
}

func (g guarded) update(builds ...signedBuild) {
	g.t.Helper()
	for _, b := range builds {
		g.with(b, func() { g.must("fleet", "update", g.name, "--wait") })
	}
}

// awaitAgent waits until an agent answers whose process ID is not `gone`, and returns that ID.
func (g guarded) awaitAgent(gone string) (pid string) {
	g.t.Helper()
	g.poll("another agent", func() error {
		pid = g.inData(`timeout 5 current/agentd status --json | sed -n 's/.*"pid": *\([0-9]*\).*/\1/p'`)
		if n, _ := strconv.Atoi(pid); n == 0 || pid == gone {
			return fmt.Errorf("the process is %q", pid)
		}
		return nil
	})
	return pid
}

// crashUntil crashes the agent until the link `current` changes, and then waits for the given version.
func (g guarded) crashUntil(version string) {
	g.t.Helper()
	pid := g.awaitAgent("")
	failing := g.inData("readlink current")
	for crashes := 0; g.inData("readlink current") == failing; crashes++ {
		if crashes == 5 {
			g.t.Fatalf("%s runs the same version after %d crashes", g.name, crashes)
		}
		g.sh(g.h, g.account, "kill -ABRT "+pid)
		pid = g.awaitAgent(pid)
	}
	g.runs(g.name, version)
}

// replaceProgram replaces the current agentd by the file `new` that the script makes, and kills the agent.
func (g guarded) replaceProgram(script string) {
	g.t.Helper()
	pid := g.awaitAgent("")
	g.inData(script + " && mv new current/agentd && kill -KILL " + pid)
}

// awaitWarning waits until the plane shows version_failed with these words, or without words until it shows none.
func (g guarded) awaitWarning(words string) {
	g.t.Helper()
	g.poll("the blocker version_failed to say "+words, func() error {
		blockers := g.show(g.name).Readiness.Blockers
		i := slices.IndexFunc(blockers, func(b wire.Blocker) bool { return b.Code == "version_failed" })
		if i < 0 && words == "" || i >= 0 && words != "" && strings.Contains(blockers[i].Detail, words) {
			return nil
		}
		return fmt.Errorf("%+v", blockers)
	})
}

func (g guarded) unit(property string) string {
	g.t.Helper()
	return g.sh(g.h, g.account, "systemctl --user show -P "+property+" fleet-agent")
}

func (g guarded) awaitUnit(property string, ok func(value string) bool) {
	g.t.Helper()
	g.poll("the unit's "+property, func() error {
		if value := g.unit(property); !ok(value) {
			return errors.New(value)
		}
		return nil
	})
}

// setWatchdog changes the value of the unit's WatchdogSec, and restarts the service. It adds no such line.
func (g guarded) setWatchdog(seconds string) {
	g.t.Helper()
	g.sh(g.h, g.account, "sed -i 's/^WatchdogSec=.*/WatchdogSec="+seconds+"/' .config/systemd/user/fleet-agent.service"+
		" && systemctl --user daemon-reload && systemctl --user restart fleet-agent")
}
