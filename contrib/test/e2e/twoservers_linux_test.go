//go:build integration

package e2e

import (
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

func TestOneLaptopWorksWithTwoServers(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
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
}
