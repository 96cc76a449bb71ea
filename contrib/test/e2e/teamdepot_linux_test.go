//go:build integration

package e2e

import (
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// TestTeamWorksWithoutGit follows docs/guides/team.md. The computers share only invitations.
func TestTeamWorksWithoutGit(t *testing.T) { // R46, R49
	t.Parallel()
	dana := newWorld(t)
	mo := dana.newComputer("mo")
	h := dana.host(lab.HostSpec{})
	use, stopDepot := dana.startDepot()
	dana.must("fleet", use...)
	dana.must("fleet", "team", "init", dana.dir+"/team")
	dana.must("fleet", "team", "add", "mo", "--key", mo.key+".pub", "--admin", "--invite", dana.dir+"/mo.invite")
	ada := dana.newComputer("ada")
	dana.must("fleet", "team", "add", "ada", "--key", ada.key+".pub", "--admin", "--invite", dana.dir+"/ada.invite")
	publish := func(by *world, version string) {
		t.Helper()
		by.must("fleet", "run", "-l", "role=kiosk", "--release", "till="+version, "--file",
			dana.saveScript("till", version+"\n"), "--", "cp", "till", "/var/tmp/till")
		dana.sh(h, "dana", "grep -qx "+version+" /var/tmp/till")
	}

	mo.must("fleet", "login", "--invite-file", dana.dir+"/mo.invite")
	mo.must("fleet", "artifact", "bundle", "--arch", runtime.GOARCH, "--out", dana.dir+"/fleet-join.sh")
	mo.must("fleet", "admit", "kiosk-north", "--label", "role=kiosk", "--out", dana.dir)
	for _, file := range []string{"fleet-join.sh", "kiosk-north.admission"} {
		if err := h.Put("dana", filepath.Join(dana.dir, file), file, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	dana.sh(h, "dana", "cd; sh fleet-join.sh --admission kiosk-north.admission")
	mo.must("fleet", "wait", "kiosk-north", "--for", "ready", "--timeout", longTimeout)
	publish(mo.world, "v1")
	mo.must("fleet", "run", "kiosk-north", "--id", "greeting", "--", "echo", "from mo")

	dana.prints("v1", "exec", "--via-depot", "kiosk-north", "--", "cat", "/var/tmp/till") // her computer has not heard of the machine
	dana.prints("from mo", "order", "output", "kiosk-north/greeting")
	publish(dana, "v2")
	dana.wantNowhere("kiosk-north", dana.dir+"/depot")

	ada.must("fleet", "login", "--invite-file", dana.dir+"/ada.invite")
	ada.prints("from mo", "order", "output", "kiosk-north/greeting")
	stopDepot()
	boss := dana.newComputer("boss")
	dana.fails(8, "only after the depot has stored", "team", "add", "boss", "--key", boss.key+".pub", "--invite", dana.dir+"/boss.invite")
	dana.must("fleet", "run", "kiosk-north", "--strict=false", "--", "true") // the output has no way back
	dana.nothing(h, "dana", "grep -F '"+strings.Fields(dana.readFile("boss/.ssh/id_ed25519.pub"))[1]+"' "+dataGlob+"/signers")
	dana.fails(8, "cannot publish", "team", "rm", "mo")
	key := strings.Fields(dana.readFile("mo/.ssh/id_ed25519.pub"))[1]
	dana.nothing(h, "dana", "grep -F '"+key+"' "+dataGlob+"/signers")

	// The depot is back without the removal, which the machine has confirmed.
	dana.startDepot()
	ada.showsSoon("or are in another team: kiosk-north", "team", "status")
	ada.prints("private", "run", "kiosk-north", "--id", "meanwhile", "--", "echo", "private")
	ada.prints("shell", "exec", "--via-depot", "kiosk-north", "--", "echo", "shell")
	ada.fails(9, "team_list_older", "run", "-l", "role=kiosk", "--release", "till=v3", "--json", "--", "true")
	ada.fails(9, "team_list_older", "team", "add", "mo", "--admin=false", "--json")
	dana.must("fleet", "label", "kiosk-north", "site=after-removal")
	dana.must("fleet", "team", "rm", "mo")
	if r := dana.run("fleet", "order", "output", "kiosk-north/meanwhile"); strings.Contains(r.out, "private") {
		t.Error("the output is sealed for a key that the removed member has")
	}
	ada.must("fleet", "run", "-l", "site=after-removal", "--", "true")
	mo.run("fleet", "team", "status")
	dana.wantNowhere("after-removal", dana.dir+"/mo")
}
