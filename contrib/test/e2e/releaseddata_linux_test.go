//go:build integration

package e2e

import (
	"crypto/rand"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/released"
)

// upgrade is a team that changes from the programs of a release to those of this tree, and back. Both worlds have the
// same files.
type upgrade struct {
	before, now *world
	h           *lab.Host
	stopDepot   func()
}

// TestDataOfReleaseOpensWhole lets a release write batches, a team's directory, a depot, admission files and a bundle.
// The programs of this tree go on with all of them, and the latest release then goes on with what these have written.
func TestDataOfReleaseOpensWhole(t *testing.T) { // R7, R39, R42, R46
	t.Parallel()
	released.Each(t, released.Since(released.Third), func(t *testing.T, release released.Release) {
		t.Parallel()
		lab.Need(t)
		before := newWorldOf(t, release.Need(t).Bin)
		before.env = append(before.env, "FLEET_UPDATES=never")
		now := before.withPrograms(bin)
		u := &upgrade{before: before, now: now}
		u.h = before.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "erin"}}})
		before.install(u.h, "dana", "web")
		before.install(u.h, "erin", "laptop")
		before.must("fleet", "host", "unlink", "web") // its output has to come from the depot

		use, stop := before.startDepot()
		u.stopDepot = stop
		before.must("fleet", use...)
		before.must("fleet", "team", "init", before.dir+"/team")
		before.must("fleet", "artifact", "bundle", "--arch", runtime.GOARCH, "--out", before.dir+"/fleet-join.sh")

		u.begins(before, "up")
		u.change(before, now)
		u.finishes(now, "up")
		u.joins("up")

		now.must("fleet", "artifact", "bundle", "--arch", runtime.GOARCH, "--out", now.dir+"/new.sh")
		if release == released.Latest {
			u.begins(now, "down")
			u.change(now, before)
			u.finishes(before, "down")
			u.joins("down")
		}
		u.root("new.sh").types("$agentd update new.sh", 0, "")
	})
}

// begins adds a member and an admission, and leaves a batch half done. All of them get the name `id`.
func (u *upgrade) begins(w *world, id string) {
	w.t.Helper()
	key, _ := w.newKey(id)
	w.must("fleet", "team", "add", id, "--key", key+".pub")
	w.must("fleet", "admit", id, "--out", w.dir)
	w.must("fleet", "stop", "laptop")
	w.must("fleet", "order", "submit", "web", "laptop", "--id", id, "--parallel", "1", "--file", w.saveScript("menu", id+"\n"), "--fetch", "copy",
		"--", "sh", "-c", "tee copy <menu")
	w.must("fleet", "order", "wait", "web/"+id, "--timeout", longTimeout)
}

// change replaces the plane and the depot.
func (u *upgrade) change(from, to *world) {
	from.stopPlane()
	u.stopDepot()
	to.startPlane()
	to.t.Cleanup(to.stopPlane)
	_, u.stopDepot = to.startDepot()
}

// finishes uses what the other version has left in begins.
func (u *upgrade) finishes(w *world, id string) {
	w.t.Helper()
	w.must("fleet", "start", "laptop")
	w.must("fleet", "order", "wait", id, "--timeout", longTimeout)
	for _, machine := range []string{"web", "laptop"} {
		to := ""
		w.poll("the uploads of "+machine, func() error {
			to = "fetched-" + rand.Text()
			output := w.run("fleet", "order", "output", machine+"/"+id)
			files := w.run("fleet", "order", "output", machine+"/"+id, "--to", w.dir+"/"+to)
			if output.out != id+"\n" || files.exit != 0 {
				return fmt.Errorf("%s\n%s", output, files)
			}
			return nil
		})

		if copied := w.readFile(to + "/" + machine + "/copy"); copied != id {
			w.t.Errorf("%s: the fetched file has %q", machine, copied)
		}
	}

	// A computer that has never seen the directory verifies all of it.
	admin := (&computer{world: w}).status().Admin
	colleague := w.newComputer("home-" + id)
	invitation := w.dir + "/" + id + ".invite"
	w.must("fleet", "person", "add", id, "--role", "operator", "--out", invitation)
	colleague.must("fleet", "login", w.url, "--ca-pin", w.pin, "--invite-file", invitation, "--key", w.dir+"/"+id)
	colleague.must("fleet", "team", "use", w.dir+"/team", "--team-admin", admin, "-i", w.dir+"/"+id)
	if ignored := colleague.status().Ignored; len(ignored) > 0 {
		w.t.Errorf("%s: these files are ignored: %q", id, ignored)
	}
	if links := colleague.must("fleet", "host", "ls"); !strings.Contains(links, "laptop") {
		w.t.Errorf("%s: the team's link is missing:\n%s", id, links)
	}
}

// joins enrolls root with the released bundle and the admission `id`, in place of an earlier installation.
func (u *upgrade) joins(id string) {
	root := u.root("fleet-join.sh", id+".admission")
	root.types(`[ ! -x "$agentd" ] || $agentd uninstall`, 0, "")
	root.types("sh fleet-join.sh --admission "+id+".admission", 0, "running and checked in")
	u.now.must("fleet", "order", "submit", id, "--wait", "--", "true")
}

// root copies files from the workstation to root's console.
func (u *upgrade) root(files ...string) console {
	for _, file := range files {
		if err := u.h.Put("root", u.now.dir+"/"+file, file, 0o600); err != nil {
			u.now.t.Fatal(err)
		}
	}
	return console{u.now, u.h, "root", "/var/lib/fleet-agent/root"}
}
