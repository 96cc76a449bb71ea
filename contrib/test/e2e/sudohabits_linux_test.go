//go:build integration

package e2e

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/fault"
)

// watchfulSudo makes sudo count failures with pam_faillock, and keeps its mails. While /run/slow exists, sudo waits
// before its prompt, as it does for a slow directory server.
const watchfulSudo = `mkdir -p /run/faillock; : >/var/tmp/mails
printf '#!/bin/sh\ncat >>/var/tmp/mails\n' >/opt/mailer; chmod 755 /opt/mailer
printf '#!/bin/sh\nwhile [ -e /run/slow ]; do sleep 0.1; done\n' >/opt/lookup; chmod 755 /opt/lookup
cat >/etc/pam.d/sudo <<END
auth optional pam_exec.so quiet /opt/lookup
auth requisite pam_faillock.so preauth
auth [success=1 default=bad] pam_unix.so
auth [default=die] pam_faillock.so authfail
auth sufficient pam_faillock.so authsucc
@include common-account
@include common-session-noninteractive
END
echo 'Defaults:dana,mo !requiretty' >>/etc/sudoers.d/defaults`

// passwordServers is mo's computer, with two servers whose sudo needs his password.
type passwordServers struct {
	*world
	web, db *lab.Host
}

func TestSudoPasswordDoesNoHarm(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.startTeam()
	const defaults = "mail_badpass, mailerpath=/opt/mailer, requiretty"
	s := passwordServers{w, w.sudoHost(lab.HostSpec{Name: "web"}, defaults), w.sudoHost(lab.HostSpec{Name: "db"}, defaults)}
	for _, h := range []*lab.Host{s.web, s.db} {
		w.sh(h, "root", watchfulSudo)
		w.withAskpass(sudoPassword).install(h, "mo", h.Name()+"1", "--sudo", "--yes", "--label", "group."+h.Name()+"=yes")
	}

	s.pipelineTakesTurns()
	s.interruptBeforePromptDoesNotCount()
	s.typingErrorCountsOnce()
	s.reinstallHintKeepsMachine()
	s.otherPasswordIsRemembered()
	w.startMux()
	s.playbookRunsUnchanged()
	if mails := w.sh(s.web, "root", "cat /var/tmp/mails"); mails != "" {
		t.Errorf("root has got mail:\n%s", mails)
	}

	s.endedRuleEndsNewWork()
}

// inShell returns the same computer, on which the methods start programs of /usr/bin.
func (w *world) inShell() *world {
	shell := *w
	shell.bin = "/usr/bin"
	return &shell
}

func (s passwordServers) pipelineTakesTurns() {
	at := s.inShell().programAtTerminal("setsid", "--wait", "--ctty", "sh", "-c", "fleet exec web1 -- echo dump | fleet exec -i db1 -- tr d j; stty -a")
	for prompts := 1; prompts <= 2; prompts++ {
		s.poll("the next prompt", func() error {
			if screen := at.screen.String(); strings.Count(screen, "sudo password for") != prompts {
				return errors.New(screen)
			}
			return nil
		})
		at.keys.Write([]byte(sudoPassword + "\n"))
	}

	s.screen(&at.screen, "jump")
	s.screen(&at.screen, " echo ")
	if screen := at.screen.String(); strings.Contains(screen, sudoPassword) {
		s.t.Errorf("the password is on the screen: %s", screen)
	}
}

func (s passwordServers) interruptBeforePromptDoesNotCount() {
	s.sh(s.web, "root", "touch /run/slow")
	c := s.cmd(s.t.Context(), "fleet", "exec", "web1", "--", "true")
	var said lockedBuffer
	c.Stderr = &said
	if err := c.Start(); err != nil {
		s.t.Fatal(err)
	}

	s.nothing(s.web, "root", "pgrep -x lookup >/dev/null || echo sudo has not started")
	c.Process.Signal(os.Interrupt)
	s.interrupted("exec before sudo's prompt", c, said.String, "")
	s.nothing(s.web, "root", "pgrep -af '^sshd: mo'")

	s.sh(s.web, "root", "rm /run/slow")
	s.nothing(s.web, "root", "pgrep -x sudo")
	if tally := s.sh(s.web, "root", "faillock --user mo"); strings.Contains(tally+"\n", " V\n") {
		s.t.Errorf("want no failure:\n%s", tally)
	}
}

func (s passwordServers) typingErrorCountsOnce() {
	s.fails(255, "needs your password", "exec", "web1", "--", "true")
	s.withAskpass("wrong").fails(255, "rejected the password", "exec", "web1", "--", "true")
	s.nothing(s.web, "root", "pgrep -x sudo")
	if tally := s.sh(s.web, "root", "faillock --user mo"); strings.Count(tally+"\n", " V\n") != 1 {
		s.t.Errorf("want one failure:\n%s", tally)
	}
}

func (s passwordServers) reinstallHintKeepsMachine() {
	mo := s.withAskpass(sudoPassword)
	s.sh(s.db, "root", "systemctl stop fleet-agent@root; mv /var/lib/fleet-agent /var/tmp/; mount --bind --make-private /var/lib /var/lib; mount -o remount,bind,noexec /var/lib")
	said := mo.fails(255, "no agent is installed", "exec", "db1", "--", "true")
	install := regexp.MustCompile(`fleet install .*`).FindString(said.err)
	noexec := mo.inShell().run("sh", "-c", install)
	s.sh(s.db, "root", regexp.MustCompile(`d=/var/lib.*`).FindString(noexec.err))
	mo.inShell().must("sh", "-c", install)
	s.hasMachines(2)
	mo.shows("db1: root", "exec", "-l", "group.db", "--", "id", "-un")
	if r := s.run("fleet", "ls", "-l", "db"); r.exit != fault.NotFound || !strings.Contains(r.err, "did you mean group.db?") {
		s.t.Errorf("a list with a near miss: %s", r)
	}
}

func (s passwordServers) otherPasswordIsRemembered() {
	s.sh(s.db, "root", "echo mo:other | chpasswd")
	s.sys("find", s.dir, "-name", "sudo-groups.json", "-delete") // the typing error has given web1 a group of its own
	mo := s.withAskpass(sudoPassword)
	s.saveScript("askpass", fmt.Sprintf("#!/bin/sh\necho \"$1\" >>%s/prompts\ncase $1 in *%s*) echo other;; *) echo \"$ANSWER\";; esac\n", s.dir, s.db.Addr()))
	for range 2 {
		mo.shows("2 ok", "exec", "--all", "--", "true")
	}

	if prompts := s.readFile("prompts"); strings.Count(prompts, "it differs")+strings.Count(prompts, "it also differs") != 1 {
		s.t.Errorf("want one refusal in two commands:\n%s", prompts)
	}

	s.sh(s.db, "root", "chage -d 0 mo")
	mo.fails(255, "has expired", "exec", "db1", "--", "true")
}

func (s passwordServers) playbookRunsUnchanged() {
	s.sh(s.web, "root", "echo 'Defaults:root !requiretty' >/etc/sudoers.d/pipelining")
	defer s.sh(s.web, "root", "rm /etc/sudoers.d/pipelining")
	s.saveScript("site.yml", "- hosts: web\n  remote_user: mo\n  become: true\n  gather_facts: false\n  tasks:\n  - copy: content=played dest=/etc/played\n")
	s.saveScript("inventory.ini", "[web]\nweb1\n")
	once := s.ansibleRecipe() + " -e ansible_user=root\n"
	s.withAskpass(sudoPassword).inShell().must("sh", "-ec", "cd "+s.dir+"\n"+once+once)
	s.sh(s.web, "root", "grep -q played /etc/played")
	if prompts := s.readFile("prompts"); strings.Count(prompts, "sudo password") != 1 {
		s.t.Errorf("want one prompt for the playbook:\n%s", prompts)
	}
}

func (s passwordServers) endedRuleEndsNewWork() {
	open := s.atTerminal("exec", "-t", "web1", "--", "sh", "-c", "echo open; read line; mv /var/tmp/mo /etc/sudoers.d/")
	s.screen(&open.screen, "open")
	s.sh(s.web, "root", "mv /etc/sudoers.d/mo /var/tmp/")
	s.fails(255, "no longer lets you", "exec", "web1", "--", "true")
	s.fails(7, "no longer lets you", "stop", "web1")
	open.keys.Write([]byte("\r"))
	if exit := <-open.exit; exit != 0 {
		s.t.Errorf("the open session has ended with %d: %s", exit, open.screen.String())
	}
	s.must("fleet", "exec", "web1", "--", "true")

	s.sh(s.web, "root", "usermod --lock mo")
	s.fails(255, "sudo at", "exec", "web1", "--", "true")
}
