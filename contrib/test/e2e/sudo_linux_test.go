//go:build integration

package e2e

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/contrib/test/tier"
)

// sudoPassword has spaces at its ends, which must not be trimmed.
const sudoPassword = " tr0ub4dor "

// administrators have no lingering, so that their accounts can be deleted.
var administrators = []lab.Account{{Name: "dana", NoLinger: true}, {Name: "mo", NoLinger: true}}

// sudoHost starts a host on which dana needs no sudo password, and mo needs one.
func (w *world) sudoHost(spec lab.HostSpec, defaults string) *lab.Host {
	w.t.Helper()
	spec.SSHDConfig += "PermitRootLogin no\n"
	if spec.Accounts == nil {
		spec.Accounts = administrators
	}
	h := w.host(spec)
	w.allowSudo(h)
	w.sh(h, "root", "echo 'mo:"+sudoPassword+"' | chpasswd; echo 'mo ALL=(ALL) ALL' >/etc/sudoers.d/mo; "+
		"echo 'Defaults logfile=/var/log/sudo.log, loglinelen=0, "+defaults+"' >/etc/sudoers.d/defaults")
	return h
}

// withAskpass returns the same computer with an askpass program, which adds its prompts to the file "prompts".
func (w *world) withAskpass(password string) *world {
	w.t.Helper()
	program := w.saveScript("askpass", fmt.Sprintf("#!/bin/sh\necho \"$1\" >>%s\necho \"$ANSWER\"\n", w.saveScript("prompts", "")))
	w.sys("chmod", "+x", program)
	other := *w
	other.env = append(slices.Clone(w.env), "SSH_ASKPASS="+program, "ANSWER="+password)
	return &other
}

// wantSudoLines checks how many lines of the hosts' sudo logs match a pattern, and empties the logs.
func (w *world) wantSudoLines(want int, pattern string, hosts ...*lab.Host) {
	w.t.Helper()
	log := ""
	for _, h := range hosts {
		log += w.sh(h, "root", "cat /var/log/sudo.log; : >/var/log/sudo.log")
	}
	if got := len(regexp.MustCompile(pattern).FindAllString(log, -1)); got != want {
		w.t.Errorf("sudo has logged %q %d times, want %d:\n%s", pattern, got, want, log)
	}
}

// sudoTeam is dana's computer, with two servers behind a bastion. db allows one session, and logs sudo's input.
type sudoTeam struct {
	*world
	mo               *world
	bastion, web, db *lab.Host
}

func TestTwoAdministratorsWorkThroughSudo(t *testing.T) { // R1, R5
	tier.BeforeRelease(t)
	t.Parallel()
	w := newWorld(t)
	mo := w.newComputer("mo")
	keys := []string{strings.TrimSpace(w.readFile("mo/.ssh/id_ed25519.pub"))}
	team := sudoTeam{world: w, mo: mo.world}
	team.bastion = w.host(lab.HostSpec{Name: "bastion", Accounts: administrators, AuthorizedKeys: keys})
	team.web = w.sudoHost(lab.HostSpec{Name: "web", Hidden: true, From: []string{"bastion"}, AuthorizedKeys: keys}, "use_pty")
	team.db = w.sudoHost(lab.HostSpec{Name: "db", Hidden: true, From: []string{"bastion"}, AuthorizedKeys: keys,
		SSHDConfig: "MaxSessions 1\nDisableForwarding yes\n"}, "log_input, !compress_io")
	use, _ := w.startDepot()
	w.must("fleet", use...)
	w.must("fleet", "team", "init", w.dir+"/team")
	w.must("fleet", "team", "add", "mo", "--key", mo.key+".pub", "--admin", "--invite", w.dir+"/mo.invite")

	team.firstInstallsAndLeaves()
	mo.must("fleet", "team", "use", mo.checkout, "--invite-file", w.dir+"/mo.invite", "-i", mo.key, "-F", w.saveScript("mo.config", "User mo\n"))
	team.secondConfirmsHosts()
	team.mo = team.mo.withAskpass(sudoPassword)
	team.secondWorks()
	team.secondListsActivity()

	team.mo.must("fleet", "uninstall", "--all", "--yes")
	w.nothing(team.db, "root", "ls -d /var/lib/fleet-agent 2>/dev/null; pgrep -a fleet-plugins")
	w.sh(team.db, "root", "grep -rq sudo_path /var/log/sudo-io")
	w.nothing(team.db, "root", `grep -rlE 'tr0ub4dor|"secret":"fm_[a-zA-Z0-9]|in-variable' /var/log/sudo-io`)
}

func (team sudoTeam) firstInstallsAndLeaves() {
	known := team.saveScript("known", team.bastion.KnownHosts()+"\n"+team.web.KnownHosts()+"\n"+team.db.KnownHosts()+"\n")
	config := team.saveScript("config", fmt.Sprintf("User dana\nIdentityFile %s\nUserKnownHostsFile %s\n", team.lab.KeyPath(), known))
	hosts := team.saveScript("hosts.csv", fmt.Sprintf("host,name,sudo\n%s,web,yes\n%s,db,yes\n", team.web.Addr(), team.db.Addr()))
	team.shows("run as root\nmo (full)", "install", "--hosts", hosts, "-F", config, "-J", team.bastion.Addr(), "--trust", "known_hosts")
	team.wantSudoLines(2, "dana : ", team.web, team.db)
	team.shows("web: root\ndb: root", "exec", "--all", "--", "id", "-un")
	team.must("fleet", "team", "sync", "--yes", "--authorized-keys")
	team.nothing(team.web, "root", "grep -s ' mo$' /root/.ssh/authorized_keys")
	for _, h := range []*lab.Host{team.bastion, team.web, team.db} {
		team.sh(h, "root", "userdel --force dana && find /home/dana -mindepth 1 -delete")
	}
}

func (team sudoTeam) secondConfirmsHosts() {
	mo := team.mo.withAskpass(sudoPassword)
	run := func() { mo.shows("[] root", "run", "web", "--", "sh", "-c", `echo "[$SUDO_USER] $USER"`) }
	// A run gives up a slow SSH connection at any point, even in the moments in which sudo cannot be killed.
	// TestSudoPasswordDoesNoHarm covers such an attempt, so this log starts with the one that reaches the prompt.
	mo.poll("a run that sudo refuses", func() error {
		mo.nothing(team.web, "root", "pgrep -af '^sshd: mo|^sudo .*fleet-'")
		mo.sh(team.web, "root", ": >/var/log/sudo.log")
		run()
		return exec.Command("sh", "-c", `find "$0" -path '*/refused-logins/*' | grep -q .`, mo.dir+"/mo").Run()
	})
	const logins = "journalctl --sync; journalctl | grep -c 'Accepted publickey for mo'"
	before := mo.sh(team.web, "root", logins)
	run()
	if after := mo.sh(team.web, "root", logins); after != before {
		mo.t.Errorf("fleet run has logged in again after a refusal: %s logins, and then %s", before, after)
	}
	mo.wantSudoLines(0, "mo : ", team.web)
	if prompts := mo.readFile("prompts"); prompts != "" {
		mo.t.Errorf("fleet run has asked: %s", prompts)
	}
	mo.fails(255, "you have not approved", "exec", "web", "--", "true")

	at := team.mo.atTerminal("exec", "--all", "--", "id", "-un")
	mo.screen(&at.screen, mo.fingerprint(team.web))
	mo.screen(&at.screen, mo.fingerprint(team.db))
	at.keys.Write([]byte("yes\n"))
	mo.screen(&at.screen, "sudo password for mo@")
	at.keys.Write([]byte(sudoPassword + "\n"))
	mo.screen(&at.screen, "2 ok")

	team.mo.withAskpass("wrong").fails(3, "was not sent because", "exec", "--all", "--", "true")
}

func (team sudoTeam) secondWorks() {
	mo := team.mo
	mo.fails(3, "", "exec", "db", "--env", "SECRET=in-variable", "--", "sh", "-c", "exit 3", "in-argument")
	mo.must("fleet", "cp", mo.saveScript("motd", "hello\n"), "db:/etc/motd")
	mo.sh(team.db, "root", "grep -qx hello /etc/motd")
	team.forwards()
	mo.must("fleet", "stop", "web")
	mo.must("fleet", "start", "web")

	mo.must("fleet", "run", "web", "--id", "patch", "--detach", "--reboot", "--soak", "0", "--script", mo.saveScript("patch.sh", "touch /etc/patched"))
	mo.must("fleet", "order", "wait", "patch", "--timeout", longTimeout)
	if boots := team.web.Boots(); boots != 2 {
		mo.t.Errorf("web has booted %d times", boots)
	}
	mo.awaitSSHD(team.web, "22")
	mo.sys("tar", "-xzf", bin+"/artifacts/fleet-agent-linux-"+runtime.GOARCH+".tar.gz", "-C", mo.dir, "agentd")
	mo.with(mo.otherArtifact("v2-next", mo.dir+"/agentd"), func() { mo.must("fleet", "update", "--all") })
	mo.runs("db", "v2-next")
}

func (team sudoTeam) forwards() {
	ctx, stop := context.WithCancel(team.t.Context())
	forward := team.mo.cmd(ctx, "fleet", "forward", "db", "0:/run/fleet-agent/root/agent.sock")
	var printed lockedBuffer
	forward.Stdout, forward.Stderr = &printed, &printed
	if err := forward.Start(); err != nil {
		team.t.Fatal(err)
	}
	defer forward.Wait()
	defer stop()

	team.poll("an answer through the forward", func() error {
		conn, err := net.Dial("tcp", regexp.MustCompile(`127\.0\.0\.1:\d+`).FindString(printed.String()))
		if err != nil {
			return err
		}
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(pollLimit))
		fmt.Fprint(conn, "GET / HTTP/1.0\r\n\r\n")
		_, err = conn.Read(make([]byte, 1))
		return err
	})
}

func (team sudoTeam) secondListsActivity() {
	table := team.mo.must("fleet", "sessions", "--all", "--since", "90d")
	for _, row := range []string{`web .* dana +session .* ok +id -un`, `db .* mo +session .* failed \(3\) .*in-argument`,
		`db .* mo +copy .* ok +to /etc/motd`, `db .* mo +forward .* ok +to /run/`, `web .* mo +order .* ok +patch.sh`,
		`web .* mo +agent .* stop`, `web .* mo +agent .* start`} {
		if !regexp.MustCompile(row).MatchString(table) {
			team.t.Errorf("no row matches %q:\n%s", row, table)
		}
	}
	team.nothing(team.db, "root", `journalctl -t fleet-agent | grep -q 'session id=s_.* person="mo" source=sudo' || echo not in syslog`)
	team.nothing(team.db, "root",
		"cd "+rootDataDir+"; journalctl | grep -r in-argument - log; grep in-variable activity.jsonl; find activity.jsonl ! -perm 600")
}

func TestMachineMovesFromPersonalAccountToRoot(t *testing.T) { // R5, R6
	t.Parallel()
	w := newWorld(t)
	h := w.sudoHost(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "mo"}}}, "requiretty")
	use, _ := w.startDepot()
	w.must("fleet", use...)
	w.must("fleet", "team", "init", w.dir+"/team")
	w.install(h, "dana", "web", "--label", "role=web")
	w.must("fleet", "run", "-l", "role=web", "--release", "app=v1", "--script", w.saveScript("deploy.sh", "touch ~/deployed"))
	w.must("fleet", "exec", "web", "--", "true")
	w.shows("claimed:dana", "sessions", "web", "--since", "1h")
	w.must("fleet", "team", "add", "lee", "--key", w.newComputer("lee").key+".pub")
	w.must("fleet", "team", "sync", "--yes", "--authorized-keys")
	install := func(more ...string) []string { return slices.Concat([]string{"install"}, w.dest(h, "dana"), more) }

	w.fails(9, "add --replace", install("--sudo")...)
	w.fails(7, "Defaults:dana !requiretty", install("--sudo", "--replace")...)
	w.sh(h, "root", "echo 'Defaults:dana,mo !requiretty' >>/etc/sudoers.d/defaults; mkdir -p /var/lib/fleet-agent; chown dana /var/lib/fleet-agent")
	w.fails(9, "will not run programs from it as root", install("--sudo", "--replace")...)
	w.sh(h, "root", "chown root /var/lib/fleet-agent")
	w.shows("removed the keys of lee\nits files remain in the account dana", install("--become", "--replace")...)
	w.nothing(h, "dana", "grep ' lee$' ~/.ssh/authorized_keys")
	w.hasMachines(1)
	w.shows("web: root", "exec", "-l", "role=web", "--", "id", "-un")
	w.shows("would queue app=v1", "release", "sync", "--dry-run")
	w.sh(h, "dana", "test -e ~/deployed && test -d "+dataGlob)
	w.fails(9, "add --sudo", install()...)

	w.must("fleet", "host", "unlink", "web")
	w.must("fleet", slices.Concat([]string{"host", "link", "web", "--sudo"}, w.dest(h, "dana"))...)
	w.withAskpass(sudoPassword).install(h, "mo", "web", "--sudo", "--yes")

	w.startMux()
	w.withAskpass(sudoPassword).must("fleet", "exec", "web", "--", "true")
	w.sh(h, "root", ": >/var/log/sudo.log")
	w.must("fleet", "exec", "web", "--", "true")
	w.wantSudoLines(0, "mo : ", h)

	w.must("fleet", "team", "add", "ira", "--key", w.newComputer("ira").key+".pub")
	w.must("fleet", "team", "sync", "--yes")
	if said := w.run("fleet", "team", "rm", "ira", "--yes").String(); !strings.Contains(said, "Remove ira's accounts or sudo rules") {
		t.Errorf("the removal does not say what is left: %s", said)
	}
	if table := w.must("fleet", "sessions", "web", "--since", "1h"); !regexp.MustCompile(`signers .* remove SHA256:\S+ full ira`).MatchString(table) {
		t.Errorf("the removal is not recorded:\n%s", table)
	}

	w.sh(h, "root", "rm /etc/sudoers.d/mo")
	refused := w.atTerminal("--no-mux", "exec", "web", "--", "true")
	w.screen(&refused.screen, "sudo password for")
	refused.keys.Write([]byte(sudoPassword + "\n"))
	if exit := <-refused.exit; exit != 255 || !strings.Contains(refused.screen.String(), "cannot use sudo") {
		t.Errorf("exit %d after a refusal by sudo: %s", exit, refused.screen.String())
	}
}

func TestReleasedProgramsMeetLinkThroughSudo(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	withoutGateway := w.withPrograms(released.Fifth.Need(t).Bin)
	old := w.withPrograms(released.Latest.Need(t).Bin)
	mo := old.newComputer("mo")
	h := w.sudoHost(lab.HostSpec{}, "use_pty")
	use, _ := w.startDepot()
	w.must("fleet", use...)
	w.must("fleet", "team", "init", w.dir+"/team")
	w.must("fleet", "team", "add", "mo", "--key", mo.key+".pub", "--invite", w.dir+"/mo.invite")
	w.install(h, "dana", "web", "--sudo")
	old.shows("uid=0", "run", "web", "--", "id")

	config := w.saveScript("config", "User dana\nIdentityFile "+w.lab.KeyPath()+"\n")
	mo.must("fleet", "team", "use", mo.checkout, "--invite-file", w.dir+"/mo.invite", "--key", mo.key, "-F", config)
	mo.shows("uid=0", "run", "web", "--", "id")
	mo.updated().shows("uid=0", "exec", "web", "--", "id")

	// Root's agent is now a released one, which has no gateway.
	w.must("fleet", "uninstall", "web")
	withoutGateway.must("fleet", "artifact", "bundle", "--arch", runtime.GOARCH, "--out", w.dir+"/fleet-join.sh")
	w.must("fleet", "admit", "cloud", "--out", w.dir+"/admissions")
	for _, file := range []string{"fleet-join.sh", "admissions/cloud.admission"} {
		if err := h.Put("root", w.dir+"/"+file, "/opt/"+filepath.Base(file), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	w.sh(h, "root", "sh /opt/fleet-join.sh --admission /opt/cloud.admission")
	w.fails(9, "fleet install --sudo", slices.Concat([]string{"host", "link", "cloud", "--sudo"}, w.dest(h, "dana"))...)
	w.install(h, "dana", "cloud", "--sudo")
	w.must("fleet", "exec", "cloud", "--", "true")
	w.shows("dana", "sessions", "cloud", "--since", "1h")
}
