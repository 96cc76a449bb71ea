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

// TestReleasedProgramsAndDataWork starts the released plane and the released agent, and a
// session that keeps running. It then replaces the plane and later the agent by the programs of
// this tree. After each step, the released fleet and the new fleet must both work with the same
// state files.
func TestReleasedProgramsAndDataWork(t *testing.T) { // R4, R34
	t.Parallel()
	released.Each(t, released.All, testReleasedProgramsAndDataWork)
}

func testReleasedProgramsAndDataWork(t *testing.T, release released.Release) {
	t.Parallel()
	lab.Need(t)
	before := newWorldOf(t, release.Need(t).Bin)
	h := before.host(lab.HostSpec{})
	before.install(h, "dana", "box", "--label", "env=prod")
	before.must("fleet", "wait", "box", "--for", "ready", "--timeout", longTimeout)
	session := before.detach("box", "echo first; while [ ! -e go ]; do sleep 0.05; done; echo last; exit 3")
	before.must("fleet", "workspace", "create", "box", "work")

	now := *before
	now.bin = bin
	now.env = append(append([]string(nil), before.env...), "PATH="+bin+":/usr/bin:/bin:/usr/sbin:/sbin",
		"FLEET_UPDATES=never") // if a variable is set twice, the last value counts

	both := func(when string) {
		t.Helper()
		for name, w := range map[string]*world{"the released fleet": before, "the new fleet": &now} {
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

			if release != released.First { // the first release has no orders
				w.must("fleet", "order", "submit", "box", "--wait", "--", "true")
			}
			w.must("fleet", "audit", "verify")
		}
	}

	before.env = append(before.env, "FLEET_UPDATES=never")
	both("with the released plane and agent")

	if release == released.First {
		now.checkNewCommandsWithOldAgent(h)
	}

	if release == released.Third {
		use, _ := before.startDepot()
		now.must("fleet", use...)
		now.fails(255, "plane is too old for relayed connections", "exec", "box", "--via-depot", "--", "true")
	}

	before.stopPlane()
	now.startPlane()
	t.Cleanup(now.stopPlane)
	both("with the new plane")
	if release == released.Third {
		now.fails(255, "fleet update box --or-order", "exec", "box", "--via-depot", "--", "true")
	}

	now.fails(8, "session", "update", "box") // the running session defers the update
	now.sh(h, "dana", "touch go")
	if r := now.run("fleet", "attach", "box", session.ID); r.exit != 3 || r.out != "first\nlast\n" {
		t.Errorf("the new fleet attached to a session of the released agent: %s", r)
	}

	now.must("fleet", "update", "box")
	both("with the new agent")
	if release == released.Third {
		now.fails(255, "depot is too old to support relayed connections", "exec", "box", "--via-depot", "--", "true")
		now.must("fleet", "depot", "forget")
	}

	before.must("fleet", "rotate", "box", "--wait")
	job := now.addLimitedKey()
	before.must("fleet", "rollback", "box")
	both("with the released agent again")

	switch release {
	case released.First:
	case released.Second:
		now.checkReleasedAgentWidensNoKey(h, job)
		now.checkReleasedAgentFollowsTeam(h)
	default:
		now.must("fleet", "order", "submit", "box", "--wait", "--sign-key", job, "--", "true")
		now.fails(255, "refused", "order", "submit", "box", "--wait", "--sign-key", job, "--", "id")
		if release == released.Third { // TestTeamWorksAcrossVersions has the agents that verify lists
			now.checkReleasedAgentFollowsTeam(h)
		}
	}

	// A rollback does not wait for sessions. The new agent therefore has to work with the
	// session host of the released version, which runs this session.
	running := before.detach("box", "while [ ! -e more ]; do sleep 0.05; done; echo done")
	shell := before.typing("exec", "-t", "box", "--", "sh", "-c", "echo id=$FLEET_SESSION.; read word; echo got-$word")
	shell.shows(".\r\n")
	shell.cmd.Process.Kill()
	_, id, _ := strings.Cut(shell.screen.String(), "id=")
	if slices.Contains(released.Before(released.Seventh), release) {
		now.fails(255, "too old", "shell", "box", "--name", "api")
	} else {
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
	if err := json.Unmarshal([]byte(before.must("fleet", "ls", "--json")), &all); err != nil || len(all.Machines) != 1 {
		t.Errorf("want one machine, got %+v, %v", all, err)
	}
	now.must("fleet", "uninstall", "box", "--accept-lost-work")
}
