//go:build integration

package e2e

import (
	"bufio"
	"errors"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/fault"
)

// theft has a server that dana has set up, two more administrators, a job and a kiosk.
type theft struct {
	*world
	server, kiosk     *lab.Host
	dana, mo, ivy, ci *computer
	since             string
}

func newTheft(t *testing.T) *theft {
	w := newWorld(t)
	s := &theft{world: w, kiosk: w.host(lab.HostSpec{Name: "kiosk"}), dana: w.newComputer("dana")}
	s.server = w.freshServer(lab.HostSpec{From: []string{"kiosk"}})
	w.allowSudo(s.server)
	w.sh(s.server, "root", `mkdir -p /etc/systemd/system/planed.service.d; cd /etc/systemd/system/planed.service.d
printf '[Service]\nEnvironment=PLANED_CHECK_INTERVAL=1s PLANED_TEST_FLOOR=200ms\n' >quick.conf; systemctl daemon-reload`)
	s.dana.must("fleet", w.setupLine(s.server, "--key", s.dana.key)...)
	w.sh(s.server, "root", "mkdir -p /root/.ssh; echo '"+strings.TrimSpace(readMatching(t, s.dana.key+".pub"))+
		"' | tee -a /root/.ssh/authorized_keys >>~dana/.ssh/authorized_keys")
	w.sh(s.server, "root", `install -D -m 644 /root/.ssh/authorized_keys /etc/ssh/keys/dana
printf 'Match User dana\nAuthorizedKeysFile .ssh/authorized_keys /etc/ssh/keys/%%u\nTrustedUserCAKeys /etc/ssh/ca.pub\n' >>/etc/ssh/sshd_config`)
	s.dana.joinFromAdmission(s.kiosk, "kiosk")

	s.ci = s.dana.newJob("ci", "--allow-script", w.saveScript("deploy.sh", "#!/bin/sh\n"), "--allow-files")
	s.mo, s.ivy = s.invited("mo"), s.invited("ivy")
	s.mo.must("fleet", "team", "status")
	return s
}

// invited returns the workstation of a new administrator.
func (s *theft) invited(name string) *computer {
	c := s.newComputer(name)
	s.dana.must("fleet", "team", "add", name, "--key", c.key+".pub", "--admin", "--invite", c.key+".invite")
	c.must("fleet", "login", "--invite-file", c.key+".invite")
	return c
}

const accompliceOrder = "sleep 7772"

// letsAccompliceIn gives a member whom the thief has added a running order. The thief also adds the key with which the
// administrators log in to the server, which must keep working.
func (s *theft) letsAccompliceIn(accomplice *computer) {
	s.dana.must("fleet", "team", "sync", "--yes")
	accomplice.must("fleet", append([]string{"order", "submit", "kiosk", "--"}, strings.Fields(accompliceOrder)...)...)
	s.sh(s.kiosk, "root", "until pgrep -fx '"+accompliceOrder+"'; do sleep 0.1; done")
	s.dana.must("fleet", "team", "add", "framed", "--key", s.lab.KeyPath()+".pub")
}

func (s *theft) line(member string, more ...string) []string {
	return slices.Concat([]string{"team", "stolen", member, "--since", s.since, "--server"}, s.setupLine(s.server)[1:], more)
}

// awaitNextSecond sets the time of the theft, which has whole seconds.
func (s *theft) awaitNextSecond() {
	at := time.Now().Truncate(time.Second).Add(time.Second)
	<-time.After(time.Until(at))
	s.since = at.UTC().Format(time.RFC3339)
}

var keyStepLine = regexp.MustCompile(`^(creating|moving|giving|replacing|rotating) `)

// killAfterEachStep lets each run finish one step, until one ends by itself.
func (s *theft) killAfterEachStep(admin *computer, args []string) (exit, kills int, output string) {
	for ; kills < 30; kills++ {
		cmd := admin.cmd(s.t.Context(), "fleet", args...)
		stderr, err := cmd.StderrPipe()
		s.check(err)
		s.check(cmd.Start())

		steps := 0
		for lines := bufio.NewScanner(stderr); steps < 2 && lines.Scan(); {
			output += lines.Text() + "\n"
			if keyStepLine.MatchString(lines.Text()) {
				steps++
			}
		}
		if steps == 2 {
			cmd.Process.Kill()
		}
		if cmd.Wait(); steps < 2 {
			return cmd.ProcessState.ExitCode(), kills, output
		}
	}
	s.t.Fatalf("the command makes no progress:\n%s", output)
	return
}

const serverKeys = `cd /var/lib/fleet; sha256sum root.pem intermediate.key /var/lib/fleet-depot/identity.pem /etc/fleet-backup/recipient.json`

func (s *theft) wantNewKeys(before string) {
	s.t.Helper()
	for line := range strings.Lines(s.sh(s.server, "root", serverKeys)) {
		if strings.Contains(before, line) {
			s.t.Errorf("the server still has %s", line)
		}
	}
	s.nothing(s.server, "root", "ls /var/lib/fleet/root*.key /var/lib/fleet-setup/*.key 2>/dev/null")
}

func TestStolenLaptopTakesOneCommand(t *testing.T) { // R63
	t.Parallel()
	s := newTheft(t)
	before := s.sh(s.server, "root", serverKeys)
	s.awaitNextSecond()
	accomplice := s.invited("support")
	s.letsAccompliceIn(accomplice)
	s.mo.must("fleet", "team", "status")
	s.sh(s.kiosk, "root", "systemctl stop fleet-agent@root")
	s.mo.must("fleet", "wait", "kiosk", "--for", "absent", "--timeout", longTimeout)

	plan := s.mo.fails(fault.Refused, "--yes", slices.DeleteFunc(s.line("dana"), func(word string) bool { return word == "--yes" })...)
	if !strings.Contains(plan.err, "remove support's key") || strings.Contains(plan.err, "remove ivy's key") {
		t.Errorf("got %s, want a plan that removes the accomplice, and keeps the earlier members", plan)
	}
	exit, kills, output := s.killAfterEachStep(s.mo, s.line("dana"))
	if exit != fault.NotYet || kills < 3 || !strings.Contains(output, "offline machines, unless you delete them: kiosk") {
		t.Fatalf("got exit code %d after %d kills, want to wait for the kiosk:\n%s", exit, kills, output)
	}
	beforeWait, _, found := strings.Cut(output, "sending the member list")
	if !found || !strings.Contains(beforeWait, "removed the keys from /root/.ssh/authorized_keys") {
		t.Errorf("want the server closed before fleet waits for a machine:\n%s", output)
	}
	s.mo.shows("keys_unfinished", "overview", "--json")
	s.nothing(s.server, "root", "grep -lF '"+strings.Fields(readMatching(t, s.dana.key+".pub"))[1]+
		"' /root/.ssh/authorized_keys ~dana/.ssh/authorized_keys /etc/ssh/keys/dana /etc/fleet-depot/signers")

	s.sh(s.kiosk, "root", "systemctl start fleet-agent@root")
	s.poll("a colleague to finish", func() error {
		if exit, _, output = s.killAfterEachStep(s.ivy, s.line("dana")); exit == fault.NotYet {
			return fault.Usagef("%s", output)
		}
		return nil
	})
	if exit != 0 || !strings.Contains(output, "\n  support's key SHA256:") {
		t.Fatalf("got exit code %d, want 0 and a step for the accomplice's key:\n%s", exit, output)
	}

	if !strings.Contains(output, "TrustedUserCAKeys /etc/ssh/ca.pub") {
		t.Errorf("want a step for the server's certificate authority:\n%s", output)
	}

	s.wantNewKeys(before)
	s.poll("the end of the accomplice's order", func() error {
		if pids := s.sh(s.kiosk, "root", "pgrep -fx '"+accompliceOrder+"' || true"); pids != "" {
			return errors.New("it still runs as " + pids)
		}
		return nil
	})
	s.ivy.shows("42", "run", "kiosk", "--", "echo", "42")
	keys, _ := filepath.Glob(s.dir + "/ivy/fleet-keys/*")
	s.ivy.must("planed", "setup", "--restore", keys[0]+"/latest.backup", "--recovery-key", keys[0]+"/fleet-recovery.key", "--unpack", s.dir+"/opened")
	if r := accomplice.run("fleet", "ls"); r.exit == 0 || !strings.Contains(r.err, "get a new invitation from them, and run: fleet login --invite-file") {
		t.Errorf("got %s, want a workstation that missed the new keys to be told about invitations", r)
	}
	s.mo.must("fleet", "login", "--invite-file", keys[0]+"/invitations/mo.invite")
	s.mo.shows("42", "run", "kiosk", "--", "echo", "42")

	pin := regexp.MustCompile(`sha256:\w+`).FindString(s.sh(s.server, "root", "cat /var/lib/fleet/plane.json"))
	for _, thief := range []*computer{s.dana, accomplice, s.ci} {
		s.onNewWorkstation().fails(fault.NeedPerson, "", "login", "https://"+s.server.Addr(), "--ca-pin", pin, "--key", thief.key)
	}

	// The hints work, and a repeat changes nothing.
	fresh, _ := s.newKey("NEW")
	addAgain := regexp.MustCompile(`and add it: (.*)`).FindStringSubmatch(output)
	s.ivy.inShell().must("sh", "-ec", "cd "+filepath.Dir(fresh)+"; "+addAgain[1])
	s.ivy.shows("deploy.sh", "team", "status")
	after := s.sh(s.server, "root", serverKeys)
	s.mo.must("fleet", s.line("dana")...)
	s.ivy.shows("deploy.sh", "team", "status")
	if again := s.sh(s.server, "root", serverKeys); again != after || strings.Contains(s.mo.must("fleet", "overview", "--json"), "keys_unfinished") {
		t.Errorf("after a repeat, the server has\n%s\ninstead of\n%s", again, after)
	}
}

func TestOnlyAdministratorReplacesKeys(t *testing.T) { // R63
	t.Parallel()
	w := newWorld(t)
	s := &theft{world: w, server: w.freshServer(lab.HostSpec{}), dana: w.newComputer("dana")}
	w.allowSudo(s.server)
	w.sh(s.server, "root", `mkdir -p /etc/systemd/system/planed.service.d; cd /etc/systemd/system/planed.service.d
printf '[Service]\nEnvironment=PLANED_CHECK_INTERVAL=1s PLANED_TEST_FLOOR=200ms\n' >quick.conf; systemctl daemon-reload`)
	s.dana.must("fleet", w.setupLine(s.server, "--key", s.dana.key)...)

	w.sh(s.server, "root", `runuser -u fleet -- planed gate new /var/lib/fleet/gate.token
echo Environment=PLANED_GATE_TOKEN_FILE=/var/lib/fleet/gate.token >>/etc/systemd/system/planed.service.d/quick.conf
systemctl daemon-reload; systemctl restart planed`)

	before := w.sh(s.server, "root", serverKeys+" gate.token")
	replaced := s.dana.run("fleet", w.setupLine(s.server, "--new-keys")...)
	recovery := regexp.MustCompile(`fleet (team recover \S+ --pin \S+)\n$`).FindStringSubmatch(replaced.err)
	if replaced.exit != 0 || recovery == nil || !strings.Contains(replaced.err, "The server has new keys") {
		t.Fatalf("got %s, want new keys, and the recovery command at the end", replaced)
	}
	if strings.Contains(before, w.sh(s.server, "root", "cd /var/lib/fleet; sha256sum gate.token")) {
		t.Error("the gate token is unchanged")
	}
	s.wantNewKeys(before)
	if keys, _ := filepath.Glob(w.dir + "/dana/fleet-keys/*/fleet-recovery.key"); len(keys) != 1 {
		t.Errorf("got the recovery keys %q, want one", keys)
	}

	// The new laptop has no history, and the server now counts as one with replicas.
	s.since = "1h"
	laptop := w.newComputer("laptop")
	laptop.must("fleet", append(strings.Fields(recovery[1]), "--key", s.dana.key)...)
	laptop.must("fleet", "team", "add", "dana", "--key", laptop.key+".pub", "--admin")
	old := strings.Fields(w.inShell().must("ssh-keygen", "-lf", s.dana.key))[1]
	laptop.fails(fault.Refused, "nothing was changed", s.line("dana", "--key", old)...)

	laptop.must("fleet", "login", "--key", laptop.key)
	w.sh(s.server, "root", "touch /var/lib/fleet/replica.key")
	before = w.sh(s.server, "root", serverKeys)
	if r := laptop.fails(fault.Refused, "by hand", s.line("dana", "--key", old)...); !strings.Contains(r.err, "review every member") {
		t.Errorf("got %s, want the advice to review the members", r)
	}
	if w.sh(s.server, "root", serverKeys) != before {
		t.Error("the keys of a server with replicas have changed")
	}
	s.dana.fails(fault.NeedPerson, "", "login", "--key", s.dana.key)
}
