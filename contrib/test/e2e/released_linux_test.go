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
	"fleet.example/fleet/core/protocol/wire"
)

// withPrograms returns the same computer and plane with the programs in another directory.
func (w *world) withPrograms(binDir string) *world {
	other := *w
	other.bin = binDir
	other.env = append(slices.Clone(w.env), "PATH="+binDir+":/usr/bin:/bin:/usr/sbin:/sbin")
	return &other
}

// upgradePlane replaces a released plane, and returns the same computer with the programs of this tree.
func (w *world) upgradePlane() *world {
	w.t.Helper()
	w.stopPlane()
	now := w.withPrograms(bin)
	now.startPlane()
	w.t.Cleanup(now.stopPlane)
	return now
}

// currentVersion returns the version of the programs of this tree.
func (w *world) currentVersion() string {
	return strings.Fields(w.withPrograms(bin).must("planed", "version"))[1]
}

// awaitUpdated waits until a machine runs the agent of this tree under that agent's service files. After an update by an
// older agent, writing these takes one more restart.
func (c console) awaitUpdated(machine string) {
	c.t.Helper()
	c.runs(machine, c.currentVersion())
	c.nothing(c.h, c.account, "cd "+c.data+` && grep -qsF "$(basename "$(readlink current)")" service-files.json &&
test ! -e service-change.json || echo the service files are outdated`)
	c.runs(machine, c.currentVersion())
}

// TestReleasedProgramsAndDataWork lets a release install its agent, create a workspace and start a session. It then replaces
// the plane and later the agent, and rolls the agent back. After each step, every supported fleet must work with the same state
// files, unless the agent is too old.
func TestReleasedProgramsAndDataWork(t *testing.T) { // R4, R34
	t.Parallel()
	released.Each(t, released.All, testReleasedProgramsAndDataWork)
}

func testReleasedProgramsAndDataWork(t *testing.T, release released.Release) {
	t.Parallel()
	lab.Need(t)
	before := newWorldOf(t, release.Need(t).Bin)
	before.env = append(before.env, "FLEET_UPDATES=never")
	h := before.host(lab.HostSpec{})
	before.install(h, "dana", "box", "--label", "env=prod")
	before.must("fleet", "wait", "box", "--for", "ready", "--timeout", longTimeout)
	session := before.detach("box", "echo first; while [ ! -e go ]; do sleep 0.05; done; echo last; exit 3")
	before.must("fleet", "workspace", "create", "box", "work")

	fleets := map[string]*world{"the new fleet": before.withPrograms(bin)}
	if release == released.Latest {
		fleets["the released fleet"] = before
	}

	works := func(when string) {
		t.Helper()
		for name, w := range fleets {
			w.poll("a present machine with its label", func() error {
				if m := w.show("box"); m.Presence != wire.Present || m.Labels["env"] != "prod" {
					return fmt.Errorf("%s, %s: got %+v", when, name, m)
				}
				return nil
			})

			if out := w.must("fleet", "exec", "box", "--", "echo", "hello"); out != "hello\n" {
				t.Errorf("%s, %s: exec printed %q", when, name, out)
			}

			window := w.typing("exec", "-t", "box", "--", "sh", "-c", `echo ready; read line; echo "got [$line]"`)
			window.shows("ready")
			window.answers("keys", "got [keys]")
			window.ends("")
			if out := w.must("fleet", "exec", "-w", "work", "box", "--", "pwd"); !strings.HasSuffix(out, "/work\n") {
				t.Errorf("%s, %s: the workspace is at %q", when, name, out)
			}

			if r := w.input(name, "fleet", "file", "write", "box:note"); r.exit != 0 {
				t.Errorf("%s, %s: file write: %s", when, name, r)
			}
			if out := w.must("fleet", "file", "cat", "box:note"); out != name {
				t.Errorf("%s, %s: the file has %q", when, name, out)
			}
			if out := w.must("fleet", "sessions", "box", "--json"); !strings.Contains(out, session.ID) {
				t.Errorf("%s, %s: the session is not listed: %s", when, name, out)
			}

			w.must("fleet", "order", "submit", "box", "--wait", "--sign-key", w.lab.KeyPath(), "--", "true")
			w.must("fleet", "audit", "verify")
			w.must("fleet", "events", "box")
		}
	}

	if release == released.Latest {
		works("with the released plane and agent")
	}
	now := before.upgradePlane()
	if !release.IsAgentTooOld() {
		works("with the new plane")
	}

	now.fails(8, "session", "update", "box") // the running session defers the update
	now.sh(h, "dana", "touch go")
	attaches := func() {
		t.Helper()
		if r := now.run("fleet", "attach", "box", session.ID, "--from", "0"); r.exit != 3 || r.out != "first\nlast\n" {
			t.Errorf("the new fleet attached to a session of the released agent: %s", r)
		}
	}
	if !release.IsAgentTooOld() {
		attaches()
	}
	now.must("fleet", "update", "box", "--wait")
	attaches()
	works("with the new agent")

	now.must("fleet", "rotate", "box", "--wait")
	job := now.addLimitedKey()
	now.must("fleet", "rollback", "box")
	now.runs("box", release.Version)
	if release.IsAgentTooOld() {
		now.fails(255, "fleet update", "exec", "box", "--", "true")
	} else {
		works("with the released agent again")
	}

	switch release {
	case released.First:
	case released.Second:
		now.checkReleasedAgentWidensNoKey(h, job)
		now.checkReleasedAgentFollowsTeam(h, 9, 9)
	default:
		now.must("fleet", "order", "submit", "box", "--wait", "--sign-key", job, "--", "true")
		now.fails(255, "refused", "order", "submit", "box", "--wait", "--sign-key", job, "--", "id")
		if release == released.Third { // TestTeamWorksAcrossVersions has the agents that verify lists
			now.checkReleasedAgentFollowsTeam(h, 0, 8)
		}
	}

	// A rollback does not wait for sessions. The new agent therefore has to work with the
	// session host of the released version, which runs this session. Only the released fleet can start it on every agent.
	running := before.detach("box", "while [ ! -e more ]; do sleep 0.05; done; echo done")
	shell := before.typing("exec", "-t", "box", "--", "sh", "-c", "echo id=$FLEET_SESSION.; read word; echo got-$word")
	shell.shows(".\r\n")
	shell.cmd.Process.Kill()
	_, id, _ := strings.Cut(shell.screen.String(), "id=")
	if !release.IsAgentTooOld() {
		now.must("fleet", "shell", "box", "--name", "api")
	}
	now.must("fleet", "rollback", "box", "--forward")
	shell = now.typing("attach", "box", id[:9])
	shell.shows("id=") // fleet discards keys that are typed before it shows the old output
	shell.answers("back", "got-back")
	now.sh(h, "dana", "touch more")
	if r := now.run("fleet", "attach", "box", running.ID); r.exit != 0 || r.out != "done\n" {
		t.Errorf("the new agent and a session host of the released version: %s", r)
	}

	var all wire.Machines
	if err := json.Unmarshal([]byte(now.must("fleet", "ls", "--json")), &all); err != nil || len(all.Machines) != 1 {
		t.Errorf("want one machine, got %+v, %v", all, err)
	}
	now.must("fleet", "uninstall", "box", "--accept-lost-work")
}
