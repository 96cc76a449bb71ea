//go:build integration

package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/tier"
)

const (
	// loseServer leaves the programs. The host keeps its address, as a new one would get the name.
	loseServer = `set -e
systemctl disable --now planed depotd planed-backup.timer
rm -rf /var/lib/fleet* /var/lib/private/fleet* /var/log/fleet /var/backups/fleet* /etc/fleet-* /etc/planed /etc/systemd/system/planed*
systemctl daemon-reload`

	recordDeployment = "#!/bin/sh\necho \"$FLEET_RELEASE\" >>/var/tmp/deployed-$(id -un)\n"

	findSecrets = "grep -rlsE -D skip 'AGE-SECRET-KEY' /run /home /root /var/lib/fleet* /var/log /etc/fleet*; find /var/lib/fleet* -name root.key"
)

// setupLine returns the arguments of fleet setup for dana's account on a host.
func (w *world) setupLine(h *lab.Host, more ...string) []string {
	return slices.Concat([]string{"setup"}, w.dest(h, "dana"), []string{"--fingerprint", w.fingerprint(h), "--yes"}, more)
}

// joinFromAdmission lets a host's root join with an admission file. It sends the machine no order.
func (w *world) joinFromAdmission(h *lab.Host, name string, flags ...string) {
	w.t.Helper()
	w.must("fleet", "artifact", "bundle", "--arch", runtime.GOARCH, "--out", w.dir+"/join.sh")
	w.must("fleet", append([]string{"admit", name, "--out", w.dir}, flags...)...)
	for _, file := range []string{"join.sh", name + ".admission"} {
		if err := h.Put("root", w.dir+"/"+file, "/root/"+file, 0o600); err != nil {
			w.t.Fatal(err)
		}
	}
	w.sh(h, "root", "sh /root/join.sh --admission /root/"+name+".admission")
	w.must("fleet", "wait", name, "--for", "ready", "--timeout", longTimeout)
}

// admitsAgain repeats fleet admit --again while the exit code says that machines have yet to ask.
func (w *world) admitsAgain() {
	w.t.Helper()
	w.poll("the machines' requests", func() error {
		r := w.run("fleet", "admit", "--again")
		if r.exit == 8 {
			return errors.New(r.String())
		}
		if r.exit != 0 {
			w.t.Fatalf("fleet admit --again: %s", r)
		}
		return nil
	})
}

// TestFirstBackupBringsTeamBack follows "Without a backup" in docs/guides/backup.md (R54, R57).
func TestFirstBackupBringsTeamBack(t *testing.T) {
	tier.BeforeRelease(t)
	t.Parallel()
	w := newWorld(t)
	shop := w.host(lab.HostSpec{Name: "shop", Accounts: []lab.Account{{Name: "dana"}, {Name: "sam"}}})
	server := w.freshServer(lab.HostSpec{From: []string{"shop"}})
	w.allowSudo(server)
	dana, mo, ira := w.newComputer("dana"), w.newComputer("mo"), w.newComputer("ira")
	setup := func(more ...string) []string { return w.setupLine(server, more...) }

	dana.shows("you must visit every device\nfirst.backup\nfleet help backup", setup()...)
	found, _ := filepath.Glob(w.dir + "/dana/fleet-keys/*/first.backup")
	if len(found) != 1 {
		t.Fatalf("got the backups %v, want one", found)
	}
	first := found[0]
	t.Run("a rerun", func(t *testing.T) { dana.as(t).checkFirstBackupRenewal(server, first) })

	w.sh(server, "root", giveOptions)
	for _, member := range [][]string{{"mo", "--admin"}, {"ira"}} {
		key := w.dir + "/" + member[0] + "/.ssh/id_ed25519"
		dana.must("fleet", slices.Concat([]string{"team", "add"}, member, []string{"--key", key + ".pub", "--invite", key + ".invite"})...)
	}
	mo.must("fleet", "login", "--invite-file", mo.key+".invite")
	ira.must("fleet", "login", "--invite-file", ira.key+".invite")
	deploy := w.saveScript("deploy.sh", recordDeployment)
	ci := dana.newJob("ci", "--allow-script", deploy, "--allow-release", "prices", "--allow-release", "menu")

	dana.install(shop, "dana", "till", "--label", "role=shop")
	dana.install(shop, "sam", "stolen")
	dana.must("fleet", "wait", "till", "--for", "ready", "--timeout", longTimeout)
	ci.must("fleet", "run", "till", "--release", "prices=v1", "--script", deploy)

	// Only the text overview records the key of a device that gets no order.
	dana.joinFromAdmission(shop, "frozen", "--label", "role=shop", "--label", "fleet.freeze=all")
	dana.must("fleet", "overview", "--json")
	dana.run("fleet", "overview", "--check")
	keyOnly := *dana.world
	keyOnly.env = append(slices.Clone(dana.env), "SSH_AUTH_SOCK="+w.agent("dana", dana.key))
	keyOnly.shows("So that frozen can return after a restore, run: fleet team save", "overview")
	dana.must("fleet", "overview")

	// The stolen device is offline, so it never learns of its deletion.
	const stolenAgent = "$(pgrep -o -u sam -x agentd)"
	w.sh(shop, "root", "kill -STOP "+stolenAgent)
	mo.must("fleet", "delete", "stolen")
	mo.run("fleet", "team", "rm", "ira") // its exit code depends on the time of the next check-in
	dana.must("fleet", "team", "status")
	dana.fails(9, "already has a plane", setup("--restore", first)...)
	w.sh(server, "root", loseServer)
	w.sh(shop, "root", "kill -CONT "+stolenAgent)

	dana.fails(9, "--restore "+first, setup()...)
	cut := w.saveScript("cut.backup", readMatching(t, first)[:2000])
	dana.fails(9, "truncated", setup("--restore", cut)...)
	dana.interruptRestore(server, setup("--restore", first))
	dana.fails(9, "the backup has no machines", setup("--restore", first)...)
	mo.fails(9, "server_restored", "login", "--json")
	dana.fails(9, "unfinished restore", setup()...)
	dana.fails(9, "another backup was already restored", setup("--restore", cut)...)
	dana.shows("mutual TLS\n--new-recovery-key\nNotifications are off\nThe server is back", setup("--restore", first, "--accept-risk", "absent-machines")...)
	w.nothing(server, "root", findSecrets)

	ira.fails(4, "", "login")
	mo.must("fleet", "login")
	dana.admitsAgain()
	dana.must("fleet", "wait", "--all", "--for", "ready", "--timeout", longTimeout)
	dana.shows("The server is back", setup("--restore", first)...)
	if got := mo.must("fleet", "ls", "-o", "name", "--no-header"); got != "frozen\ntill\n" {
		t.Errorf("got the machines %q, want frozen and till", got)
	}

	mo.must("fleet", "release", "sync")
	ci.must("fleet", "run", "-l", "role=shop", "--release", "menu=v1", "--script", deploy)
	if got := w.sh(shop, "root", "cd /var/tmp; grep . deployed-* /dev/null"); got != "deployed-dana:prices\ndeployed-dana:menu\n" {
		t.Errorf("got the deployments %q, want each release once, and none on the frozen machine", got)
	}

	t.Run("a new key for the depot", func(t *testing.T) {
		w := w.as(t)
		w.sh(server, "root", w.guideBlockWith("../reference/credentials", "identity.pem"))
		var use []string
		w.poll("the depot's new pin", func() error {
			pins := regexp.MustCompile(`depot use \S+ --pin \S+`).FindAllString(w.sh(server, "root", "journalctl -u depotd"), -1)
			use = append(strings.Fields(pins[len(pins)-1]), "--no-copy")
			if pins[len(pins)-1] == pins[0] {
				return errors.New("the pin is unchanged")
			}
			return nil
		})
		dana.as(t).shows("", use...)
		mo.as(t).shows("", use...)
		mo.as(t).shows("menu", "release", "ls")
		mo.as(t).shows("dana", "run", "till", "--", "id", "-un")
	})
}

// interruptRestore presses Ctrl-C while planed is restoring. The recovery key must not wait for planed to exit.
func (w *world) interruptRestore(server *lab.Host, args []string) {
	w.t.Helper()
	w.sh(server, "root", `printf '#!/bin/sh\ntouch /run/held; while [ -e /run/held ]; do sleep 0.1; done; exit 1\n' >/root/hold
chmod 755 /root/hold; mount --bind /root/hold /usr/bin/systemd-run`)

	var said lockedBuffer
	c := w.cmd(w.t.Context(), "fleet", args...)
	c.Stderr = &said
	if err := c.Start(); err != nil {
		w.t.Fatal(err)
	}
	w.poll("the restore of the depot", func() error {
		if w.sh(server, "root", "find /run -maxdepth 1 -name held") == "" {
			return errors.New(said.String())
		}
		return nil
	})
	w.sh(server, "root", "grep -q AGE-SECRET-KEY /run/fleet-setup-recovery.key")

	c.Process.Signal(os.Interrupt)
	w.interrupted("a restore", c, said.String, "to continue, run")
	w.sh(server, "root", "test ! -s /run/fleet-setup-recovery.key && umount -l /usr/bin/systemd-run && rm /run/held")
}

// guideBlockWith returns the commands of a guide's block that mentions a word.
func (w *world) guideBlockWith(page, word string) string {
	w.t.Helper()
	blocks := w.sectionBlocks(w.guide(page), "Replace the server's keys by hand")
	i := slices.IndexFunc(blocks, func(block string) bool { return strings.Contains(block, word) })
	if i < 0 {
		w.t.Fatalf("%s has no block with %s", page, word)
	}
	return blocks[i]
}

// checkFirstBackupRenewal reruns setup with a backup that is current, too large, outdated, and for another key.
func (w *world) checkFirstBackupRenewal(server *lab.Host, first string) {
	const listNightly = "cd /var/backups/fleet-server; ls -i; cat /var/lib/fleet/backup.json"
	nightly := w.sh(server, "root", listNightly)
	saved := readMatching(w.t, first)
	rerun := func(words string, wantsNew bool) {
		w.t.Helper()
		w.shows(words, w.setupLine(server)...)
		if isNew := readMatching(w.t, first) != saved; isNew != wantsNew {
			w.t.Fatalf("after %q, the backup is new: %v", words, isNew)
		}
	}
	rerun("already set up", false)

	subject := strings.Replace(readMatching(w.t, first+".json"), server.Addr(), "former.example", 1)
	if err := os.WriteFile(first+".json", []byte(subject), 0o600); err != nil {
		w.t.Fatal(err)
	}

	w.sh(server, "root", "truncate -s 30000001 /var/backups/fleet-server/latest.backup")
	rerun("exceeds 30 MB", false)
	w.sh(server, "root", "truncate -s 30000000 /var/backups/fleet-server/latest.backup; sed -i.saved s/age1/age1q/ /etc/fleet-backup/recipient.json")
	rerun("recovery key is not the one in", false)
	w.sh(server, "root", "mv /etc/fleet-backup/recipient.json.saved /etc/fleet-backup/recipient.json")
	rerun("saved a backup", true)

	if got := w.sh(server, "root", listNightly); got != nightly {
		w.t.Errorf("the nightly backups changed from\n%s\nto\n%s", nightly, got)
	}
}

// TestGitTeamRestoresServerOverSSH restores from a workstation that did not set the server up (R46, R54, R57).
func TestGitTeamRestoresServerOverSSH(t *testing.T) {
	tier.BeforeRelease(t)
	t.Parallel()
	w := newWorld(t)
	shop := w.host(lab.HostSpec{Name: "shop"})
	server := w.freshServer(lab.HostSpec{From: []string{"shop"}})
	spare := w.host(lab.HostSpec{Name: "spare"})
	w.allowSudo(server)
	w.allowSudo(spare)
	w.setup(server, 0, "", "--url https://"+server.Addr())
	w.sh(server, "root", giveOptions)

	dana, mo, ira := w.newComputer("dana"), w.newComputer("mo"), w.newComputer("ira")
	dana.must("fleet", "login", "--invite-file", w.saveScript("fleet.invite", w.sh(server, "dana", "cat ~/fleet.invite")))
	dana.git("init", "-q", "--bare", w.dir+"/team.git")
	dana.clone()
	dana.must("fleet", "team", "init", dana.checkout, "--git")
	dana.must("fleet", "team", "add", "mo", "--key", mo.key+".pub", "--admin", "--invite", w.dir+"/mo.invite")
	dana.must("fleet", "team", "add", "ira", "--key", ira.key+".pub", "--invite", w.dir+"/ira.invite")
	dana.install(shop, "dana", "till", "--label", "role=shop")
	dana.must("fleet", "wait", "till", "--for", "ready", "--timeout", longTimeout)
	dana.must("fleet", "run", "-l", "role=shop", "--release", "prices=v1", "--script", w.saveScript("deploy.sh", recordDeployment))
	dana.push()
	for name, member := range map[string]*computer{"mo": mo, "ira": ira} {
		member.clone()
		member.must("fleet", "team", "use", member.checkout, "--invite-file", w.dir+"/"+name+".invite", "-i", w.lab.KeyPath())
	}
	mo.push()
	dana.pull()
	dana.must("fleet", "team", "save")

	backup := w.saveScript("latest.backup", w.sh(server, "root", `cat "$(planed backup --server)"`))
	w.saveScript("fleet-recovery.key", w.sh(server, "root", "cd /home/dana; cat fleet-recovery.key; rm fleet-recovery.key"))
	restore := func(h *lab.Host) []string { return w.setupLine(h, "--restore", backup) }

	// In git, the overview leaves the commit to the user.
	dana.joinFromAdmission(shop, "late")
	dana.shows("So that late can return after a restore, run: fleet team save", "overview")
	dana.must("fleet", "team", "save")
	dana.must("fleet", "label", "late", "role=shop")
	w.nothing(shop, "root", "test -e /var/tmp/deployed-root || echo not deployed yet")
	dana.push()
	mo.pull()
	mo.run("fleet", "team", "rm", "ira") // its exit code depends on the time of the next check-in
	mo.push()
	dana.fails(9, "pull the team's directory", "admit", "next", "--out", w.dir)

	// A restore never replaces a running server, even one that was down when the restore began.
	dana.fails(9, "already has a plane", restore(server)...)
	dana.fails(9, "systemctl disable --now", restore(spare)...)
	w.sh(spare, "root", "test ! -e /var/lib/fleet-setup")
	w.sh(server, "root", "systemctl stop planed")
	dana.fails(7, "the backup is restored", restore(spare)...)
	w.sh(server, "root", "systemctl start planed")
	dana.showsSoon("till", "ls")
	const staysClosed = " still leads to a running server on another host; the restored server stays closed"
	dana.fails(9, ":8444"+staysClosed, restore(spare)...)
	w.sh(spare, "root", "rm /var/lib/fleet-depot/restored.json") // as if only the depot had been reopened
	dana.fails(9, server.Addr()+staysClosed, restore(spare)...)
	w.sh(spare, "root", "test -e /var/lib/fleet/restored.json")

	// A machine reveals the removal that dana has not pulled.
	w.sh(server, "root", loseServer)
	dana.fails(9, "missing a team change", restore(server)...)
	dana.pull()
	dana.shows("The server is back", restore(server)...)
	w.nothing(server, "root", findSecrets)
	ira.fails(4, "", "login")
	dana.admitsAgain()
	dana.must("fleet", "release", "sync") // the plane may not know yet which versions the machine has
	dana.must("fleet", "wait", "late", "--for", "ready", "--timeout", longTimeout)
	if got := dana.must("fleet", "run", "late", "--", "cat", "/var/tmp/deployed-root"); got != "prices\n" {
		t.Errorf("got the deployments %q, want one", got)
	}

	// With a second plane, the default may be another customer's.
	w.sys("sh", "-c", "cp -r "+w.dir+"/home/.local/state/fleet/planes/* "+w.dir+"/dana/.local/state/fleet/planes")
	dana.fails(2, "knows several planes", restore(server)...)
	dana.shows("The server is back", append(restore(server), "--plane", server.Addr())...)
}

// TestRestoreFromBeforeMoves restores the same backup twice, after the depot has moved and the root was replaced.
func TestRestoreFromBeforeMoves(t *testing.T) {
	tier.BeforeRelease(t)
	t.Parallel()
	w := newWorld(t)
	shop := w.host(lab.HostSpec{Name: "shop"})
	server := w.freshServer(lab.HostSpec{From: []string{"shop"}})
	w.allowSudo(server)
	dana := w.newComputer("dana")
	dana.must("fleet", w.setupLine(server)...)
	w.sh(server, "root", giveOptions)
	dana.install(shop, "dana", "till")
	dana.must("fleet", "wait", "till", "--for", "ready", "--timeout", longTimeout)
	restore := w.setupLine(server, "--restore", w.saveScript("latest.backup", w.sh(server, "root", `cat "$(planed backup --server)"`)))

	moved := w.sh(server, "root", "cd; planed setup --depot-url https://"+server.Addr()+":9444 2>&1")
	dana.must("fleet", strings.Fields(regexp.MustCompile(`depot use \S+ --pin \S+`).FindString(moved))...)
	rotateRoot := func() {
		said := w.sh(server, "root", "runuser -u fleet -- planed ca new-root 2>&1 && systemctl reload planed")
		dana.shows("", "rotate", "ca", "--to", regexp.MustCompile(`sha256:\w+`).FindString(said))
	}
	rotateRoot()

	for range 2 {
		w.sh(server, "root", loseServer)
		_, oldPin, _ := strings.Cut(dana.fails(9, "repeat the rotation", restore...).err, "--ca-pin ")
		withPin := append(slices.Clone(restore), "--ca-pin", strings.Fields(oldPin)[0], "--accept-risk")
		dana.fails(9, "does not trust", append(withPin, "absent-machines")...)
		dana.shows("The server is back", append(withPin, "absent-machines,other-root")...)
		rotateRoot()
		dana.shows("dana", "run", "till", "--", "id", "-un")
	}
}

// TestRestoreReplacesMachineLostWithServer takes the restore's whole wait, because only silence shows that the machine is lost.
func TestRestoreReplacesMachineLostWithServer(t *testing.T) {
	tier.BeforeRelease(t)
	t.Parallel()
	w := newWorld(t)
	server := w.freshServer(lab.HostSpec{})
	w.allowSudo(server)
	dana := w.newComputer("dana")
	setup := w.setupLine(server, "--name", "box")
	dana.must("fleet", setup...)
	dana.must("fleet", "label", "box", "role=dev")
	backup := w.saveScript("latest.backup", w.sh(server, "root", `cat "$(planed backup --server)"`))

	w.sh(server, "dana", dataGlob+"/current/agentd stop")
	w.sh(server, "root", loseServer+"; rm -rf ~dana/.local/share/fleet-agent ~dana/.config/systemd/user")
	r := dana.run("fleet", append(setup, "--restore", backup)...)
	if r.exit != 0 || strings.Contains(r.err, "team sync") {
		t.Fatalf("want a restore without a warning about fleet team sync, got %s", r)
	}
	if got := dana.must("fleet", "ls", "-o", "name", "--no-header"); got != "box\n" {
		t.Errorf("got the machines %q, want one box", got)
	}
	dana.shows("dana", "exec", "-l", "role=dev", "--", "id", "-un")
}
