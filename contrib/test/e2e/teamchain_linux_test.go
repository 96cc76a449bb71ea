//go:build integration

package e2e

import (
	"encoding/base64"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/lab"
)

// chainedTeam has the machine kiosk, which only orders reach. mo's first key is also in the depot's --signers.
type chainedTeam struct {
	t        *testing.T
	dana, mo *computer
	kiosk    console
}

func TestRemovalEndsAllThatKeyHasAdded(t *testing.T) { // R49
	t.Parallel()
	w := newWorld(t)
	team := &chainedTeam{t: t, dana: &computer{world: w, key: w.lab.KeyPath(), checkout: w.dir + "/home/team"}, mo: w.newComputer("mo")}
	team.kiosk = console{w, w.host(lab.HostSpec{Name: "kiosk"}), "dana", dataGlob}
	team.approvalBringsLists()
	team.orderBringsLists()
	team.laptopIsLost()
	team.newTeamTakesOver()
}

// accepts reports whether the key in this file is among the machine's signers, or in its authorized_keys.
func (team *chainedTeam) accepts(key string) bool {
	public := base64.StdEncoding.EncodeToString(team.public(key).Marshal())
	return team.dana.sh(team.kiosk.h, "dana", "cd; grep -sl -F '"+public+"' .ssh/authorized_keys "+dataGlob+"/*signers; true") != ""
}

func (team *chainedTeam) public(key string) ssh.PublicKey {
	text, _ := os.ReadFile(key + ".pub")
	public, _, _, _, err := ssh.ParseAuthorizedKey(text)
	if err != nil {
		team.t.Fatalf("%s.pub: %v", key, err)
	}
	return public
}

func (team *chainedTeam) fingerprint(key string) string {
	return ssh.FingerprintSHA256(team.public(key))
}

func (team *chainedTeam) approvalBringsLists() {
	dana := team.dana
	use, _ := dana.startDepot(team.mo.key + ".pub")
	dana.must("fleet", use...)
	dana.git("init", "-q", "--bare", dana.dir+"/team.git")
	dana.clone()
	dana.must("fleet", "team", "init", dana.checkout, "--git")
	leaver, _ := dana.newKey("leaver")
	dana.must("fleet", "team", "add", "ira", "--key", leaver+".pub")
	team.kiosk.gets("fleet-join.sh", signedBuild{})
	dana.must("fleet", "team", "rm", "ira")

	short, done := team.kiosk.asksToJoin("")
	var long string
	dana.poll("the long code on the screen", func() error {
		if long = regexp.MustCompile(short + `(-\w{4}){5}`).FindString(dana.sh(team.kiosk.h, "dana", "cat ~/enroll.err")); long == "" {
			return fmt.Errorf("no code begins with %s", short)
		}
		return nil
	})

	dana.must("fleet", "approve", long, "--yes", "--name", "kiosk")
	if err := <-done; err != nil {
		team.t.Fatal(err)
	}

	dana.poll("the confirmation of the removal", func() error {
		if r := dana.run("fleet", "team", "status"); r.exit != 0 {
			return fmt.Errorf("%s", r)
		}
		return nil
	})

	if team.accepts(leaver) {
		team.t.Error("the machine has the former key of its bundle")
	}
	dana.must("fleet", "team", "sync", "--authorized-keys")
}

func (team *chainedTeam) orderBringsLists() {
	dana, mo := team.dana, team.mo
	invite := dana.dir + "/mo.invite"
	dana.must("fleet", "team", "add", "mo", "--key", mo.key+".pub")
	dana.must("fleet", "person", "add", "mo", "--role", "operator", "--out", invite)
	dana.must("fleet", "team", "save")
	dana.push()
	mo.clone()
	mo.must("fleet", "login", mo.url, "--ca-pin", mo.pin, "--invite-file", invite)
	mo.must("fleet", "team", "use", mo.checkout, "--team-admin", dana.status().Admin, "-i", mo.key)
	if team.accepts(mo.key) {
		team.t.Fatal("the machine has mo's key before any order")
	}

	mo.prints("first", "run", "kiosk", "--", "echo", "first")
}

// laptopIsLost has a thief who adds one key in the team, without a push, and one on the machine.
func (team *chainedTeam) laptopIsLost() {
	dana, mo := team.dana, team.mo
	added, _ := dana.newKey("added")
	hidden, public := dana.newKey("hidden")
	mo.must("fleet", "team", "add-key", added+".pub")
	mo.must("fleet", "run", "kiosk", "--", "sh", "-c", `echo "$0" | "$FLEET_AGENTD" signers add`, public)
	if !team.accepts(added) || !strings.Contains(dana.must("fleet", "person", "ls", "--json"), team.fingerprint(added)) {
		team.t.Fatal("the machine or the plane lacks the added key")
	}

	next, _ := dana.newKey("next")
	dana.must("fleet", "team", "add", "mo", "--key", next+".pub")
	dana.must("fleet", "person", "key", "add", "mo", next+".pub")
	r := dana.fails(8, "the signer "+team.fingerprint(hidden)+" is not in the member list, but is accepted by: kiosk",
		"team", "rm", "mo", "--key", team.fingerprint(mo.key))
	if !strings.Contains(r.err, "is in the depot's --signers") {
		team.t.Errorf("fleet does not name the depot's file: %s", r)
	}
	persons := dana.must("fleet", "person", "ls", "--json")
	if team.accepts(mo.key) || team.accepts(added) || strings.Contains(persons, team.fingerprint(added)) || !strings.Contains(persons, team.fingerprint(next)) {
		team.t.Errorf("the removal has left a key, or has taken the new one: %s\n%s", r, persons)
	}
	if out := dana.must("fleet"); !strings.Contains(out, "1 with an unexplained signer: kiosk") {
		team.t.Errorf("the overview is %q", out)
	}
	dana.fails(2, "--keep", "team", "sync", "--keep", "hidden")
	dana.must("fleet", "team", "sync", "--keep", team.fingerprint(hidden), "--keep", team.fingerprint(mo.key))
	dana.must("fleet", "team", "status")
	if !team.accepts(hidden) || team.accepts(mo.key) {
		team.t.Error("--keep has changed the machine's keys")
	}
}

func (team *chainedTeam) newTeamTakesOver() {
	dana := team.dana
	address := strings.Fields(team.kiosk.types("$agentd id --audience --data "+dataGlob, 0, "age1"))[0]
	dana.must("fleet", "team", "forget")
	dana.must("fleet", "host", "audience", "kiosk", address)
	dana.must("fleet", "team", "init", dana.dir+"/second")
	if r := dana.run("fleet", "team", "sync"); r.exit == 0 || !team.accepts(dana.dir+"/next") {
		team.t.Errorf("the machine follows another team: %s", r)
	}

	dana.must("fleet", "team", "sync", "--take-over")
	if team.accepts(dana.dir + "/next") {
		team.t.Error("a key of the former team is left")
	}
}

func TestMergeFetchesSideThatWasNeverPushed(t *testing.T) { // R49
	t.Parallel()
	w := newWorld(t)
	dana, ada := &computer{world: w, key: w.lab.KeyPath(), checkout: w.dir + "/home/team"}, w.newComputer("ada")
	team := &chainedTeam{t: t, dana: dana, kiosk: console{w, w.host(lab.HostSpec{Name: "web", Accounts: []lab.Account{{Name: "dana"}, {Name: "erin"}}}), "dana", dataGlob}}
	dana.git("init", "-q", "--bare", dana.dir+"/team.git")
	dana.clone()
	dana.must("fleet", "team", "init", dana.checkout)
	dana.must("fleet", "team", "add", "ada", "--key", ada.key+".pub", "--admin", "--invite", dana.dir+"/ada.invite")
	dana.install(team.kiosk.h, "dana", "web")
	dana.must("fleet", "wait", "web", "--for", "ready", "--timeout", longTimeout)
	dana.must("fleet", "team", "sync", "--authorized-keys")
	dana.must("fleet", "team", "save")
	dana.push()
	ada.clone()
	ada.must("fleet", "team", "use", ada.checkout, "--invite-file", dana.dir+"/ada.invite", "-i", ada.key)

	byAda, _ := w.newKey("by-ada")
	byDana, _ := w.newKey("by-dana")
	ada.must("fleet", "team", "add", "zed", "--key", byAda+".pub")
	ada.must("fleet", "team", "sync")
	dana.showsSoon("or are in another team: web", "team", "status")
	dana.fails(9, "team_list_older", "artifact", "bundle", "--image", "kiosk", "--arch", runtime.GOARCH, "--out", dana.dir+"/image.sh", "--json") // R46
	dana.fails(0, "this change forks the list", "team", "add", "kim", "--key", byDana+".pub")
	dana.fails(9, "a different branch of\n  the team's forked member list", "team", "sync", "web")
	dana.prints("runs", "run", "web", "--", "echo", "runs")

	dana.poll("the report of the other side", func() error {
		if out := dana.must("fleet", "team", "status"); !strings.Contains(out, "another side of a fork, or are in another team: web") {
			return fmt.Errorf("the status is %q", out)
		}
		return nil
	})

	if team.accepts(byDana) {
		t.Fatal("the machine has a key from the other side")
	}

	dana.must("fleet", "team", "merge")
	if !team.accepts(byAda) || !team.accepts(byDana) {
		t.Error("the machine lacks a key of the joined list")
	}

	// Ada has not pulled the removal, so she must not give the key to a new machine (R46). She can still repair an old one.
	dana.must("fleet", "team", "rm", "zed")
	ada.poll("the refusal", func() error {
		if r := ada.run("fleet", "artifact", "bundle", "--arch", runtime.GOARCH, "--out", ada.dir+"/stale.sh"); !strings.Contains(r.err, "removes or restricts") {
			return fmt.Errorf("got %s", r)
		}
		return nil
	})
	ada.fails(9, "removes or restricts", ada.installArgs(team.kiosk.h, "erin", "db")...)
	ada.must("fleet", ada.installArgs(team.kiosk.h, "dana", "web")...)
}
