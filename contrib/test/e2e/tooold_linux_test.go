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

// TestOldAgentIsListedAndUpdated checks what a user sees of an agent that is too old, until a connection updates it.
func TestOldAgentIsListedAndUpdated(t *testing.T) { // R4
	t.Parallel()
	released.Each(t, released.Between(released.Second, released.Sixteenth), testOldAgentIsListedAndUpdated)
}

func testOldAgentIsListedAndUpdated(t *testing.T, release released.Release) {
	t.Parallel()
	lab.Need(t)
	before := newWorldOf(t, release.Need(t).Bin)
	h := before.host(lab.HostSpec{})
	before.install(h, "dana", "box")
	w := before.upgradePlane()
	withUpdates := w.env
	w.env = append(slices.Clone(w.env), "FLEET_UPDATES=never")
	w.startTeam()
	w.awaitCheckIn("box")

	const hint = "fleet update box --or-order"
	if r := w.run("fleet", "overview"); !strings.Contains(r.out, "too old") || !strings.Contains(r.out+r.err, hint) {
		t.Errorf("the overview does not list the old agent: %s", r)
	}

	for _, line := range []string{
		"exec box -- touch ran",
		"exec box --via-depot -- touch ran",
		"sessions box",
		"cp " + w.saveScript("ran", "") + " box:",
		"run box -- touch ran",
		"order submit box --window 00:00-23:59 -- touch ran",
	} {
		r := w.run("fleet", strings.Fields(line)...)
		if r.exit == 0 || strings.Count(r.err, "too old") != 1 || !strings.HasSuffix(r.err, hint+"\n") {
			t.Errorf("fleet %s: want one error that ends with the hint %q, got %s", line, hint, r)
		}
	}

	w.fails(fault.Partial, hint, "run", "box", "--release", "till=v1", "--", "touch", "ran")

	w.fails(9, "", "order", "submit", "box", "--id", "plain", "--wait", "--script", w.saveScript("hungry.sh", hungryScript), "--", "a b")
	if o := w.order("box/plain"); o.Exit == nil || *o.Exit != 9 {
		t.Errorf("the script has not run to its end: %+v", o)
	}
	w.sh(h, "dana", "test ! -e ~/ran")

	w.env = withUpdates
	w.startMux()
	w.run("fleet", "exec", "box", "--", "true") // this fails, but its connection starts the update
	w.runs("box", w.currentVersion())
	w.showsSoon("hello", "exec", "box", "--", "echo", "hello")
	if r := w.run("fleet", "overview"); strings.Contains(r.out, "too old") {
		t.Errorf("the overview still lists the agent: %s", r)
	}
}

// TestSetupUpgradesOldServer follows the hint of a plane that is older than the previous release.
func TestSetupUpgradesOldServer(t *testing.T) { // R4
	t.Parallel()
	released.Each(t, []released.Release{released.Seventh, released.Sixteenth}, func(t *testing.T, release released.Release) {
		t.Parallel()
		lab.Need(t)
		old := release.Need(t).Bin
		w := newWorld(t).onNewWorkstation()
		server := w.host(lab.HostSpec{Name: "server"})
		w.sh(server, "root", "echo 'dana ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/dana")
		for _, name := range []string{"planed", "depotd"} { // the cached release has no server artifact to upload
			w.check(server.Put("root", old+"/"+name, "/usr/local/bin/"+name, 0o755))
		}
		setup := []string{"setup", "dana@" + server.Addr(), "-i", w.lab.KeyPath(), "--fingerprint", w.fingerprint(server)}
		w.withPrograms(old).must("fleet", append(setup, "--yes")...)

		w.fails(fault.Refused, "fleet setup USER@HOST --upgrade", "ls")
		w.shows("upgraded the server", append(setup, "--upgrade")...)
		w.must("fleet", "ls")
		w.shows("1 member", "team", "status")
	})
}
