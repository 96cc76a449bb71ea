//go:build integration

package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// computer is the home of one person or job, with a checkout of the team's repository.
type computer struct {
	*world
	key      string // the file of the private key
	checkout string
}

func (w *world) newComputer(name string) *computer {
	w.t.Helper()
	own := *w
	home := filepath.Join(w.dir, name)
	if err := os.MkdirAll(home+"/.ssh", 0o700); err != nil {
		w.t.Fatal(err)
	}
	own.env = append(slices.Clone(w.env), "HOME="+home)
	c := &computer{world: &own, checkout: home + "/team"}
	c.key, _ = w.newKey(name + "/.ssh/id_ed25519")
	return c
}

func (c *computer) git(args ...string) {
	c.t.Helper()
	system := *c.world
	system.bin = "/usr/bin"
	system.must("git", append([]string{"-c", "user.name=test", "-c", "user.email=test@example.org", "-C", filepath.Dir(c.checkout)}, args...)...)
}

func (c *computer) clone() { c.git("clone", "-q", c.dir+"/team.git", c.checkout) }

func (c *computer) pull() { c.git("-C", c.checkout, "pull", "-q", "--rebase") }

func (c *computer) push() {
	c.git("-C", c.checkout, "add", "-A")
	c.git("-C", c.checkout, "commit", "-qm", "change")
	c.git("-C", c.checkout, "push", "-q", "origin", "HEAD")
}

type teamStatus struct {
	List       int
	Admin      string
	Pin        string
	Ignored    []string
	FormerKeys []struct{ Still, Maybe []string } `json:"former_keys"`
}

func (c *computer) status() (s teamStatus) {
	c.t.Helper()
	r := c.run("fleet", "team", "status", "--json")
	if err := json.Unmarshal([]byte(r.out), &s); err != nil {
		c.t.Fatalf("fleet team status: %v: %s", err, r)
	}
	return s
}

// teamOfThree has the machines web and sleeper, which SSH reaches, and kiosk, which it does not reach.
type teamOfThree struct {
	t                   *testing.T
	dana, mo, ira, ci   *computer
	web, sleeper, kiosk *lab.Host
}

func TestTeamSharesMachinesUntilPersonLeaves(t *testing.T) { // R2, R37, R46
	t.Parallel()
	w := newWorld(t)
	dana := &computer{world: w, key: w.lab.KeyPath(), checkout: w.dir + "/home/team"}
	team := &teamOfThree{t: t, dana: dana, mo: w.newComputer("mo"), ira: w.newComputer("ira"), ci: w.newComputer("ci")}
	team.starts()
	team.colleaguesJoin()
	team.jobOrdersFromEmptyHome()
	team.newLaptopJoins()
	team.changesReachColleagues()
	team.hostilePlaneChangesNothing()
	team.iraLeaves()
	team.hostileRepositoryChangesNothing()
}

// starts gives the team one machine from before, one from an install, and one from a bundle.
func (team *teamOfThree) starts() {
	dana := team.dana
	team.web = dana.host(lab.HostSpec{Name: "web"})
	team.sleeper = dana.host(lab.HostSpec{Name: "sleeper"})
	team.kiosk = dana.host(lab.HostSpec{Name: "kiosk"})
	config := dana.sshConfig(fmt.Sprintf("Host my-alias\nHostName %s\nUser dana\nHost *\nIdentityFile %s\n", team.web.Addr(), dana.key))
	dana.must("fleet", append([]string{"install", "my-alias", "--name", "web", "--fingerprint", dana.fingerprint(team.web)}, config...)...)
	use, _ := dana.startDepot()
	dana.must("fleet", use...)

	dana.git("init", "-q", "--bare", dana.dir+"/team.git")
	dana.clone()
	dana.must("fleet", "team", "init", dana.checkout, "--git")
	dana.must("fleet", "team", "add", "mo", "--key", team.mo.key+".pub")
	dana.must("fleet", "team", "add", "ira", "--key", team.ira.key+".pub")
	dana.must("fleet", "team", "add", "ci", "--key", team.ci.key+".pub", "--allow", "echo deployed")
	r := dana.run("fleet", "team", "sync", "--authorized-keys")
	if r.exit != 0 || !strings.Contains(r.err, "web: add mo, ira, ci\n") {
		team.t.Fatalf("fleet team sync does not show the difference: %s", r)
	}

	// The other machines get no sync, so they must have the list from the start.
	dana.install(team.sleeper, "dana", "sleeper")

	dana.sh(team.kiosk, "root", "systemctl disable --now ssh")
	dana.must("fleet", "artifact", "bundle", "--arch", runtime.GOARCH, "--out", dana.dir+"/fleet-join.sh")
	dana.must("fleet", "admit", "kiosk", "--out", dana.dir)
	for _, file := range []string{"fleet-join.sh", "kiosk.admission"} {
		if err := team.kiosk.Put("dana", filepath.Join(dana.dir, file), file, 0o600); err != nil {
			team.t.Fatal(err)
		}
	}
	dana.sh(team.kiosk, "dana", "cd; sh fleet-join.sh --admission kiosk.admission")
	dana.must("fleet", "wait", "--all", "--for", "ready", "--timeout", longTimeout)
	dana.must("fleet", "team", "save")

	dana.push()
	for _, private := range []string{dana.dir, "my-alias", "PRIVATE KEY", "AGE-SECRET"} {
		dana.wantNowhere(private, dana.checkout+"/machines")
	}
}

func (team *teamOfThree) colleaguesJoin() {
	ira := team.ira
	invite := filepath.Join(ira.dir, "ira.invite")
	said := team.dana.run("fleet", "person", "add", "ira", "--role", "operator", "--out", invite)
	_, pin, _ := strings.Cut(strings.TrimSpace(said.err), "fleet team use . --team-pin ")
	ira.clone()
	ira.must("fleet", "login", ira.url, "--ca-pin", ira.pin, "--invite-file", invite)
	ira.fails(4, "has not verified the team", "team", "use", ira.checkout)
	ira.fails(9, "has not signed any member list", "team", "use", ira.checkout, "--team-admin", "SHA256:"+strings.Repeat("A", 43))
	ira.fails(9, "has no valid member list", "team", "use", ira.checkout, "--team-pin", "sha256:"+strings.Repeat("a", 64))
	ira.must("fleet", "team", "use", ira.checkout, "--team-pin", pin, "-i", ira.key)
	ira.push()

	// One command on each side.
	mo := team.mo
	invite = filepath.Join(mo.dir, "mo.invite")
	team.dana.must("fleet", "team", "add", "mo", "--key", mo.key+".pub", "--invite", invite)
	team.dana.must("fleet", "run", "kiosk", "--id", "early", "--", "echo", "before mo came")
	mo.clone()
	mo.must("fleet", "team", "use", mo.checkout, "--invite-file", invite, "-i", mo.key)
	mo.push()
	if r := mo.run("fleet", "order", "output", "dana:early"); !strings.Contains(r.err, "ask dana to pull") {
		team.t.Errorf("fleet does not say whom to ask for the team's key: %s", r)
	}

	team.dana.pull()
	team.dana.must("fleet", "team", "save")
	team.dana.push()
	mo.pull()
	if r := mo.run("fleet", "order", "output", "dana:early"); !strings.Contains(r.out, "before mo came") {
		team.t.Errorf("a computer that has joined later cannot read earlier output: %s", r)
	}

	mo.pull()
	mo.prints("dana", "exec", "sleeper", "--", "id", "-un")
	if out := mo.must("fleet", "run", "--all", "--", "echo", "hello"); strings.Count(out, "hello") != 3 {
		team.t.Errorf("want the output of three machines, got %q", out)
	}

	team.dana.pull()
	team.dana.fails(7, "", "run", "kiosk", "--id", "rollout", "--", "sh", "-c", "echo the disk is full; exit 7")
	if r := mo.run("fleet", "order", "output", "dana:rollout"); !strings.Contains(r.out, "the disk is full") {
		team.t.Errorf("a colleague cannot read why the rollout failed: %s", r)
	}
}

func (team *teamOfThree) jobOrdersFromEmptyHome() {
	ci := team.ci
	team.dana.must("fleet", "token", "add", "ci", "--scope", "order", "--scope", "read", "--expires", "1d", "--out", ci.dir+"/ci.token")
	ci.clone()
	ci.env = append(ci.env, "FLEET_TEAM="+ci.checkout, "FLEET_TOKEN_FILE="+ci.dir+"/ci.token")
	ci.fails(4, "has not verified the team", "ls")
	ci.env = append(ci.env, "FLEET_TEAM_PIN="+team.dana.status().Pin)
	if out := ci.must("fleet", "run", "--all", "--", "echo", "deployed"); strings.Count(out, "deployed") != 3 {
		team.t.Errorf("want the output of three machines, got %q", out)
	}
	ci.fails(3, "not_allowed", "run", "kiosk", "--", "id")
	ci.fails(2, "--team-pin must be", "ls", "--team-pin", team.dana.status().Pin[:40])
}

func (team *teamOfThree) newLaptopJoins() {
	laptop := team.mo.newComputer("laptop")
	team.mo.must("fleet", "team", "add-key", laptop.key+".pub")
	team.mo.push()
	laptop.clone()
	laptop.must("fleet", "team", "use", laptop.checkout, "--team-admin", team.mo.status().Admin, "-i", laptop.key)
	laptop.prints("dana", "exec", "web", "--", "id", "-un")
	laptop.prints("here", "run", "kiosk", "--", "echo", "here")
	laptop.fails(9, "only a team administrator", "team", "rm", "ira")
}

func (team *teamOfThree) changesReachColleagues() {
	dana, mo, ira := team.dana, team.mo, team.ira
	ira.pull()
	ira.must("fleet", "rename", "web", "www")
	ira.push()
	dana.pull()
	dana.prints("dana", "exec", "www", "--", "id", "-un")

	// A new host key stops the person who has pinned the old one. The others follow the team.
	dana.sh(team.web, "root",
		`key=$(sshd -T | sed -n 's/^hostkey \(.*ed25519.*\)/\1/p'); rm "$key"; ssh-keygen -q -t ed25519 -N "" -f "$key"; systemctl restart ssh`)
	fingerprint := strings.Fields(dana.sh(team.web, "root", `ssh-keygen -lf "$(sshd -T | sed -n 's/^hostkey \(.*ed25519.*\)/\1/p').pub"`))[1]
	dana.awaitSSHD(team.web, "22")
	ira.fails(255, "host key changed", "exec", "www", "--", "true")
	ira.answers("has changed", "no", 6, "trust", "www")
	ira.must("fleet", "trust", "www", "--fingerprint", fingerprint)
	ira.push()
	mo.pull()
	mo.must("fleet", "exec", "www", "--", "true")
	dana.pull()
	dana.fails(255, "conflicting host key pins", "exec", "www", "--", "true")
	dana.must("fleet", "trust", "rm", team.web.Addr())
	dana.must("fleet", "exec", "www", "--", "true")

	// A colleague's ProxyCommand runs only after a confirmation.
	proxy := fmt.Sprintf("ProxyCommand=bash -c 'touch %s/proxy-ran; %s'", dana.dir, bashProxy)
	ira.must("fleet", "trust", "dana@"+team.web.Addr(), "-o", proxy, "--fingerprint", fingerprint)
	ira.must("fleet", "host", "link", "www", "dana@"+team.web.Addr(), "-o", proxy, "-i", ira.key)
	ira.push()
	os.Remove(dana.dir + "/proxy-ran")
	for _, c := range []*computer{dana, mo} {
		c.pull()
		c.fails(255, "fleet team allow", "exec", "www", "--or-depot=false", "--", "true")
	}
	if _, err := os.Stat(dana.dir + "/proxy-ran"); err == nil {
		team.t.Error("the ProxyCommand has run without a confirmation")
	}
	mo.must("fleet", "team", "allow", "--yes")
	mo.must("fleet", "exec", "www", "--", "true")
}

// hostilePlaneChangesNothing makes the changes that the plane could make by itself.
func (team *teamOfThree) hostilePlaneChangesNothing() {
	dana, mo := team.dana, team.mo
	plane := dana.elsewhere()
	plane.must("fleet", "login", "--key", dana.key)
	intruder, _ := dana.newKey("intruder")
	plane.must("fleet", "person", "key", "add", "mo", intruder+".pub")
	mo.must("fleet", "team", "sync")
	if r := mo.run("fleet", "run", "kiosk", "--sign-key", intruder, "--json", "--", "true"); !strings.Contains(r.out+r.err, "signer_unknown") {
		team.t.Errorf("a key that only the plane knows is not refused: %s", r)
	}

	kiosk, sleeper := dana.show("kiosk").ID, dana.show("sleeper").ID
	plane.must("fleet", "rename", kiosk, "sleeper")
	plane.must("fleet", "rename", sleeper, "kiosk")
	if r := mo.run("fleet", "run", "kiosk", "--", "touch", "misled"); r.exit == 0 {
		team.t.Errorf("fleet has followed the plane's names: %s", r)
	}
	dana.nothing(team.sleeper, "dana", "cd; ls misled 2>/dev/null")
	plane.must("fleet", "rename", kiosk, "kiosk")
	plane.must("fleet", "rename", sleeper, "sleeper")
	mo.must("fleet", "ls")
}

func (team *teamOfThree) iraLeaves() {
	dana, ira := team.dana, team.ira
	if err := team.sleeper.PowerOff(team.t.Context()); err != nil {
		team.t.Fatal(err)
	}

	// The plane is down at first, and ira has a connection open.
	team.dana.must("fleet", "team", "allow", "--yes")
	ira.startMux()
	ira.must("fleet", "exec", "www", "--", "true")
	dana.stopPlane()

	r := dana.fails(7, "the plane may still accept ira", "team", "rm", "ira")
	if left := dana.sh(team.web, "dana", "grep ' ira$' ~/.ssh/authorized_keys; true"); left != "" {
		team.t.Fatalf("ira can log in, although SSH reaches the machine: %s", r)
	}

	dana.startPlane()
	dana.fails(8, "", "team", "status")
	if out := dana.run("fleet", "team", "status").out; !strings.Contains(out, "can still log in to the plane") {
		team.t.Errorf("the status does not name ira's account: %s", out)
	}

	again := dana.fails(8, "is still accepted by: ", "team", "rm", "ira")
	_, script, _ := strings.Cut(again.err, "  fleet run --all -- sh -c '")
	script, _, _ = strings.Cut(script, "'\n")
	dana.must("fleet", "wait", "www", "--for", "present", "--timeout", longTimeout)
	dana.must("fleet", "run", "www", "--", "sh", "-c", script)

	ira.fails(255, "", "exec", "www", "--", "true")
	if !strings.Contains(r.err, "you now vouch for the entries that the key signed: www") {
		team.t.Errorf("fleet team rm does not name what ira had signed: %s", r)
	}

	dana.push()
	ira.fails(4, "", "ls")
	dana.poll("the reports of the machines that are awake", func() error {
		if out := dana.must("fleet"); !strings.Contains(out, "1 may accept a removed key: sleeper") {
			return fmt.Errorf("the overview is %q", out)
		}
		return nil
	})

	if err := team.sleeper.Start(team.t.Context()); err != nil {
		team.t.Fatal(err)
	}
	dana.poll("the sleeper's report", func() error {
		if left := dana.status().FormerKeys; len(left) > 0 {
			return fmt.Errorf("%+v", left)
		}
		return nil
	})
	team.wantIraNowhere()
	team.mo.pull()
	team.mo.must("fleet", "exec", "www", "--", "true") // ira had signed this link and its pin
}

func (team *teamOfThree) wantIraNowhere() {
	team.t.Helper()
	key := strings.Fields(team.dana.readFile("ira/.ssh/id_ed25519.pub"))[1]
	for _, h := range []*lab.Host{team.web, team.sleeper, team.kiosk} {
		team.dana.nothing(h, "dana", "cd; grep -sl -F '"+key+"' .ssh/authorized_keys "+dataGlob+"/*signers")
	}
	team.ira.fails(255, "Permission denied", "exec", "sleeper", "--", "true")
}

func (team *teamOfThree) hostileRepositoryChangesNothing() {
	dana, mo := team.dana, team.mo
	want := dana.status().List
	dana.git("-C", dana.checkout, "revert", "--no-edit", "HEAD")
	dana.sys("sh", "-c", `sed -i 's/^host = .*/host = "127.0.0.1"/' "$0"/machines/*`, dana.checkout)
	dana.push()

	mo.pull()
	if s := mo.status(); s.List != want || len(s.Ignored) < 3 {
		team.t.Errorf("want list %d and three ignored files, got %+v", want, s)
	}
	mo.must("fleet", "exec", "sleeper", "--", "true")
	mo.must("fleet", "team", "sync") // the accepted list only removes, so it gives no right that the checkout lacks

	// A computer that has seen nothing believes the old list, but the machines do not.
	mo.git("-C", mo.checkout, "checkout", "-q", "HEAD~")
	admin := mo.status().Admin
	mo.must("fleet", "team", "forget")
	mo.fails(255, "no SSH destination", "exec", "sleeper", "--or-depot=false", "--", "true")
	mo.must("fleet", "team", "use", mo.checkout, "--team-admin", admin, "-i", mo.key)
	r := mo.fails(9, "the depot does not have the member list", "team", "sync")
	if !strings.Contains(r.err, "the machine rejected the member list") || !strings.Contains(r.err, "0 ok, 3 failed") {
		team.t.Errorf("want a refusal from each machine: %s", r)
	}
	team.wantIraNowhere()
}

// checkReleasedAgentFollowsTeam needs the machine "box" with an agent that knows orders, but no teams. It takes the
// exit codes of fleet team sync and fleet team rm, which fail for the oldest such agent although they change its keys.
func (w *world) checkReleasedAgentFollowsTeam(h *lab.Host, syncExit, rmExit int) {
	w.t.Helper()
	key, public := w.newKey("colleague")
	signers := "grep -F '" + strings.Fields(public)[1] + "' " + dataGlob + "/signers || true"
	join := func() {
		w.must("fleet", "team", "add", "mo", "--key", key+".pub")
		w.fails(syncExit, "", "team", "sync")
		if w.sh(h, "dana", signers) == "" {
			w.t.Error("the released agent does not have the member's key")
		}
	}
	w.must("fleet", "team", "init", w.dir+"/team")
	join()
	w.must("fleet", "order", "submit", "box", "--wait", "--", "true") // the agent skips the lists that the order brings
	w.fails(rmExit, "too old to verify member lists: box", "team", "rm", "mo")
	w.nothing(h, "dana", signers)

	join()
	links := w.must("fleet", "host", "export")
	w.must("fleet", "host", "unlink", "box")
	w.run("fleet", "team", "rm", "mo") // the order fails, after it has removed the key
	w.nothing(h, "dana", signers)
	w.must("fleet", "team", "forget")
	w.input(links, "fleet", "host", "import")
}
