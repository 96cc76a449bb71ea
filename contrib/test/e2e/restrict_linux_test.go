//go:build integration

package e2e

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

func TestRestrictionReachesOnlineAndReturningMachines(t *testing.T) { // R49
	t.Parallel()
	w := newWorld(t)
	fen := w.host(lab.HostSpec{Name: "fen"})
	w.install(w.host(lab.HostSpec{}), "dana", "moor")
	w.install(fen, "dana", "fen")
	use, _ := w.startDepot()
	w.must("fleet", use...)
	w.must("fleet", "team", "init", w.dir+"/team")

	joe := w.newComputer("joe")
	add := []string{"team", "add", "joe", "--key", joe.key + ".pub"}
	w.must("fleet", append(add, "--invite", w.dir+"/joe.invite")...)
	joe.must("fleet", "login", "--key", joe.key, "--invite-file", w.dir+"/joe.invite")
	joe.must("fleet", "run", "moor", "--release", "till=v1", "--script", w.saveScript("deploy.sh", "true"))
	joe.must("fleet", "run", "fen", "--", "true")

	w.must("fleet", "stop", "fen")
	w.sh(fen, "root", "systemctl stop ssh")
	joe.must("fleet", "order", "submit", "fen", "--id", "forbidden", "--", "touch", "/home/dana/ran")
	joe.must("fleet", "order", "submit", "fen", "--id", "allowed", "--", "uptime")

	restrict := append(add, "--allow", "uptime", "--json")
	r := w.run("fleet", restrict...)
	if r.exit != 0 || !json.Valid([]byte(r.out)) {
		t.Fatalf("want success and one document: %s", r)
	}
	for _, want := range []string{`created by joe: fen/forbidden"`, "fleet release keep till", `still has full access to: fen"`} {
		if !strings.Contains(r.err, want) {
			t.Errorf("want %q: %s", want, r)
		}
	}
	w.shows("uptime", "signers", "ls", "moor")
	w.shows(`"restricted_key"`, "overview", "--json")
	w.must("fleet", "release", "keep", "till", "--yes")
	if again := w.run("fleet", restrict...); again.exit != 0 || again.err != "" {
		t.Errorf("want a silent rerun: %s", again)
	}

	w.sh(fen, "root", "systemctl start ssh")
	w.awaitSSHD(fen, "22")
	w.must("fleet", "start", "fen")
	w.must("fleet", "wait", "fen", "--for", "ready", "--timeout", longTimeout)
	w.must("fleet", "order", "wait", "fen/allowed")
	w.poll("fen's report", func() error {
		if overview := w.must("fleet", "overview", "--json"); strings.Contains(overview, "restricted_key") {
			return errors.New(overview)
		}
		return nil
	})
	w.shows("uptime", "signers", "ls", "fen")
	w.sh(fen, "dana", "test ! -e /home/dana/ran")
}
