//go:build integration

package e2e

import (
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

func TestOneLaptopWorksWithTwoServers(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.install(w.host(lab.HostSpec{Name: "box"}), "dana", "box")
	use, _ := w.startDepot()
	w.must("fleet", use...)
	w.must("fleet", "team", "init", w.dir+"/home/fleet-team")
	server := w.freshServer(lab.HostSpec{})
	w.setup(server, 0, "", "--url https://"+server.Addr())
	_, invite := w.freshLaptop(server)
	login := []string{"login", "--invite-file", invite, "--key", w.lab.KeyPath()}
	own := w.dir + "/home/fleet-team-" + server.Addr()
	w.fails(9, "fleet team init "+own, append(login, "--new-team", w.dir+"/home/fleet-team")...)
	w.answers(own, "yes", 0, login...)

	w.shows("at https://"+server.Addr()+"\nfor --plane: "+w.url, "whoami")
	for _, host := range []string{w.lab.PlaneAddr(), server.Addr()} {
		w.shows(host, "--plane", host, "depot", "show")
		w.shows("1 member", "--plane", host, "team", "status")
	}
	w.fails(2, "planes known to this workstation", "--plane", "nowhere", "ls")
	w.hintsKeepThePlane()
	w.replacesKeyOnBothServers(w.url, "https://"+server.Addr())
}

// hintsKeepThePlane pastes a hint about the world's own plane, which is not the default (R58).
func (w *world) hintsKeepThePlane() {
	needs(w.t, "rsync")
	w.fails(5, "fleet --plane "+w.url+" ls", "--plane", w.lab.PlaneAddr(), "show", "nothing")
	w.must("fleet", "--plane", w.url, "exec", "box", "--", "touch", "a.txt")
	paste := `cd "$1" && FLEET_PLANE=$2 fleet cp 'box:*.txt' . 2>&1 | grep '^ *rsync' | sh -e && test -e a.txt`
	w.sys("env", slices.Concat(w.env, []string{"sh", "-c", paste, "sh", w.t.TempDir(), w.url})...)
}

// replacesKeyOnBothServers moves to a new laptop. A machine of the first server has the old key in authorized_keys.
func (w *world) replacesKeyOnBothServers(first, second string) {
	laptop := w.newComputer("new")
	invite := func(plane, file string) (login []string) {
		w.must("fleet", "--plane", plane, "team", "replace-key", laptop.key+".pub", "--invite", file)
		return []string{"login", "--key", laptop.key, "--invite-file", file}
	}
	toFirst := invite(first, w.dir+"/first.invite")
	toSecond := invite(second, w.dir+"/second.invite")

	if r := laptop.run("fleet", toFirst...); r.exit == 0 || !strings.Contains(r.err, "first run: fleet team sync --authorized-keys") {
		w.t.Fatalf("want an unfinished replacement, with its fix: %s", r)
	}
	laptop.says("logged in to "+second, toSecond...)

	laptop.must("fleet", "--plane", first, "team", "sync", "--authorized-keys")
	laptop.fails(8, "now uses the new key", "--plane", first, "team", "replace-key", laptop.key) // the depot's signers file is left
}
