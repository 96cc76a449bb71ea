//go:build integration

package e2e

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// ansibleRecipe returns a script that sets up ssh and runs the guide's commands, for inventory.ini and site.yml. More flags can follow.
func (w *world) ansibleRecipe() string {
	recipe := regexp.MustCompile("(?s)```sh\n([^`]*ansible-playbook[^`]*)```").FindStringSubmatch(readMatching(w.t, "../../../docs/guides/*.md"))
	return `fleet ssh-setup --add-to config 2>/dev/null
export ANSIBLE_SSH_COMMON_ARGS="-F $PWD/config" ANSIBLE_SSH_ARGS=${ANSIBLE_SSH_ARGS:--oControlMaster=auto -oControlPersist=2}
` + strings.TrimSpace(recipe[1])
}

// plainSSH has the machines web.example, which has a link, and desk, which has only a relay. Neither has OpenSSH's sftp-server.
type plainSSH struct {
	*world
	h *lab.Host
}

func TestPlainSSHReachesEveryMachine(t *testing.T) { // R34, R50
	t.Parallel()
	needs(t, "sshfs", "ansible-playbook", "socat")
	w := newWorld(t)
	use, _ := w.startDepot()
	w.must("fleet", use...)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "erin"}}})
	w.allowSudo(h)
	w.install(h, "dana", "web.example")
	w.install(h, "erin", "desk")
	w.must("fleet", "host", "unlink", "desk")
	w.sh(h, "root", "rm /usr/lib/openssh/sftp-server")
	w.allowMuxesIn(w.dir + "/run")
	w.saveScript("config", "Host *\n  User nobody\n  BatchMode yes\n")
	w.must("fleet", "ssh-setup", "--add-to", w.dir+"/config")

	for _, scene := range []struct {
		name string
		play func(plainSSH)
	}{
		{"mistakes run nothing", plainSSH.mistakesRunNothing},
		{"sshfs", plainSSH.mountsWithSSHFS},
		{"an editor", plainSSH.servesEditor},
		{"ansible", plainSSH.playbookKeepsItsInventory},
		{"a lost connection", plainSSH.survivesLostConnection},
		{"background processes", plainSSH.waitForBackgroundEnds},
		{"a hang-up over a private relay", plainSSH.hangUpArrives},
		{"a user in the configuration", plainSSH.checksConfiguredUser},
		{"a library that begins with its key", plainSSH.acceptsKeyAtOnce},
		{"printing the settings", plainSSH.printingChangesNothing},
		{"a lost listener", plainSSH.lostListenerReturnsOrEndsSSH},
		{"names that differ in case", plainSSH.refusesTwins},
	} {
		t.Run(scene.name, func(t *testing.T) { scene.play(plainSSH{w.as(t), h}) })
	}
}

// says runs a script, whose output and errors must contain each of the texts.
func (s plainSSH) says(script string, texts ...string) {
	s.t.Helper()
	r := s.inShell().run("setsid", "--wait", "sh", "-ec", "cd "+s.dir+"; exec 2>&1; ssh='ssh -F config'\n"+script)
	if r.exit != 0 || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(r.out, text) }) {
		s.t.Errorf("%s\ngot %s, want %q", script, r, texts)
	}
}

func (s plainSSH) begin(line string) *process {
	return (&stage{world: s.world}).start(line)
}

func (s plainSSH) mistakesRunNothing() {
	s.says("! $ssh -o ControlMaster=auto -o ControlPath=$PWD/cm -o ControlPersist=5 root@desk.fleet touch ran", `runs as the account "erin"`)
	s.says("! $ssh web.fleet touch ran", "web")
	s.says("! fleet install web.example.fleet -F config", "through fleet itself")

	s.nothing(s.h, "root", "ls /home/*/ran 2>/dev/null")
}

func (s plainSSH) mountsWithSSHFS() {
	s.says(`mkdir mnt; unshare --mount sh -ec '
		sshfs -F $PWD/config desk.fleet: mnt; trap "umount -l mnt" EXIT
		echo one >mnt/log; echo two >>mnt/log; sync mnt/log; mkdir -m 700 mnt/private; mv mnt/log mnt/private/; df mnt'`)
	if got := s.sh(s.h, "erin", "stat -c %a private; cat private/log"); got != "700\none\ntwo\n" {
		s.t.Errorf("the machine has %q", got)
	}
}

// servesEditor does what VS Code does: it sends a script that starts a server, and connects to that through the SOCKS port.
func (s plainSSH) servesEditor() {
	const server = `echo page >index.html; busybox httpd -f -p 127.0.0.1:7000 & echo started; cat >/dev/null; kill $!; exit` + "\n"
	socks := s.lab.PlaneAddr() + ":1080"
	editor := s.begin("ssh -F config -T -D " + socks + " desk.fleet bash")
	io.WriteString(editor.stdin, server)
	s.poll("the page", func() error {
		if r := s.inShell().run("curl", "-sS", "--socks5-hostname", socks, "http://127.0.0.1:7000/"); r.out != "page\n" {
			return fmt.Errorf("%s", r)
		}
		return nil
	})

	editor.stdin.Close()
	if got := editor.outcome(); got != `"started\n", exit 0` {
		s.t.Errorf("got %s", got)
	}
}

func (s plainSSH) playbookKeepsItsInventory() {
	s.saveScript("inventory.ini", "[web]\nweb.example ansible_host=127.0.0.9 ansible_port=2222 ansible_user=dana port=8081\n[other]\ndesk\n")
	s.saveScript("site.yml", `- hosts: web
  gather_facts: false
  tasks:
  - {copy: {content: "{{ ansible_host }}:{{ port }}", dest: /etc/app.conf}, become: true}
  - {command: touch delegated, delegate_to: desk}
`)
	s.says(s.ansibleRecipe(), "failed=0")
	if got := s.sh(s.h, "root", "cat /etc/app.conf; ls /home/*/delegated"); got != "127.0.0.9:8081/home/erin/delegated\n" {
		s.t.Errorf("the host has %q", got)
	}
}

func (s plainSSH) survivesLostConnection() {
	p := s.begin("ssh -F config web.example.fleet 'touch waits; cat'")
	io.WriteString(p.stdin, "one ")
	s.nothing(s.h, "dana", "test -e waits || echo not started")
	s.sh(s.h, "root", "pkill -KILL -u dana '^sshd'")
	p.send(strings.NewReader("two"))
	if got := p.outcome(); got != `"one two", exit 0` {
		s.t.Errorf("got %s", got)
	}
}

func (s plainSSH) waitForBackgroundEnds() {
	interrupted := s.begin(`exec fleet rsh web.example 'setsid sleep 1000 & touch began; exec sleep 1000'`)
	s.nothing(s.h, "dana", "test -e began || echo not yet")
	s.sys("kill", fmt.Sprint(interrupted.cmd.Process.Pid))
	if got := interrupted.outcome(); got != `"", exit 143` {
		s.t.Errorf("a signal while the command runs: got %s", got)
	}

	for end, want := range map[string]string{"signal": `"", exit 143`, "fleet kill": `"", exit 0`} {
		p := s.begin(`exec fleet rsh web.example 'sleep 1000 & echo $FLEET_SESSION $! $$ >ids'`)
		s.nothing(s.h, "dana", "read session daemon shell <ids && ! kill -0 $shell 2>/dev/null || echo not yet")
		ids := strings.Fields(s.sh(s.h, "dana", "cat ids; rm ids"))
		if end == "signal" {
			s.sys("kill", fmt.Sprint(p.cmd.Process.Pid))
		} else {
			s.must("fleet", "kill", "web.example", ids[0])
		}

		if got := p.outcome(); got != want {
			s.t.Errorf("%s: got %s, want %s", end, got, want)
		}
		if survived := s.sh(s.h, "dana", "! kill "+ids[1]+" 2>/dev/null || echo yes") != ""; survived != (end == "signal") {
			s.t.Errorf("%s: the background process survived: %t", end, survived)
		}
	}
}

// A lost hang-up leaves the session running for three minutes.
func (s plainSSH) hangUpArrives() {
	s.says(`export FLEET_NO_MUX=1
for i in 1 2 3 4 5; do $ssh desk.fleet yes | head -n 1; fleet rsh desk yes | head -n 1; done`)
	s.nothing(s.h, "erin", "pgrep -u erin -x yes")
}

func (s plainSSH) checksConfiguredUser() {
	s.says(`cp config saved; trap 'mv saved config' EXIT
printf 'Host desk.fleet\n  User root\nHost web.example.fleet\n  User dana\n' >>config
$ssh web.example.fleet id -un; ! $ssh desk.fleet touch ran`, "dana\n", `runs as the account "erin"`, "User root in "+s.dir+"/config")
	s.nothing(s.h, "root", "ls /home/*/ran 2>/dev/null")
}

// acceptsKeyAtOnce uses paramiko, which skips the method "none", and expands neither %n nor Include. Unlike ssh, it can send a signal.
func (s plainSSH) acceptsKeyAtOnce() {
	s.saveScript("login.py", `import paramiko, sys
proxy = paramiko.SSHConfig.from_path("home/.local/state/fleet/ssh/fleet.conf").lookup("desk.fleet")["proxycommand"]
client = paramiko.SSHClient()
client.set_missing_host_key_policy(paramiko.AutoAddPolicy())
client.connect("desk.fleet", username="erin", pkey=paramiko.ECDSAKey.generate(), sock=paramiko.ProxyCommand(proxy), auth_timeout=200, banner_timeout=200)
stdin, out, _ = client.exec_command("trap 'echo terminated; exit' TERM; id -un; read line")  # deleting stdin would send EOF
print(out.readline(), end="")
signal = paramiko.Message()
signal.add_byte(paramiko.common.cMSG_CHANNEL_REQUEST).add_int(out.channel.remote_chanid).add_string("signal").add_boolean(False).add_string("TERM")
out.channel.transport._send_user_message(signal)
print(out.readline())
`)
	s.says("/usr/bin/python3 login.py", "erin\nterminated\n")
}

func (s plainSSH) printingChangesNothing() {
	s.says(`files=home/.local/state/fleet/ssh; fleet ssh-setup --suffix own --renew-with `+s.lab.KeyPath()+` >first; cat $files/own.* >before
fleet ssh-setup --suffix own | cmp - first; cat $files/own.* | cmp - before; cat before`, "--plane https://", "FLEET_SIGN_KEY=")
}

// lostListenerReturnsOrEndsSSH lets another program take the ports of three tunnels while the agent is stopped.
func (s plainSSH) lostListenerReturnsOrEndsSSH() {
	const brief, lasting, besideCommand = "7101", "7102", "7103"
	s.check(s.h.EnableIPv6Loopback()) // ::1 alone must not pass for the listener
	tunnel := func(port, flags string) *process {
		p := s.begin("exec ssh -F config -R " + port + ":127.0.0.1:1 web.example.fleet " + flags)
		s.awaitListener(port, "agentd")
		return p
	}
	returning, ending := tunnel(brief, "-N"), tunnel(lasting, "-N")
	shell := tunnel(besideCommand, "'touch shell; read line; echo $line >shell'")
	s.nothing(s.h, "dana", "test -e shell || echo not yet")

	s.must("fleet", "stop", "web.example")
	for _, port := range []string{brief, lasting, besideCommand} {
		s.sh(s.h, "root", "systemd-run -q --unit other"+port+" socat TCP-LISTEN:"+port+",bind=127.0.0.1,reuseaddr,fork /dev/null")
		s.awaitListener(port, "socat")
	}
	s.must("fleet", "start", "web.example")

	s.poll("the notice", func() error {
		if said := returning.stderr.String(); !strings.Contains(said, "lost a reverse forward") {
			return fmt.Errorf("got %q", said)
		}
		return nil
	})
	s.sh(s.h, "root", "systemctl stop other"+brief)
	s.awaitListener(brief, "agentd")

	if _, exit := ending.finish(); exit != 255 || !strings.Contains(ending.stderr.String(), "address already in use") {
		s.t.Errorf("a tunnel whose port stays taken: got exit %d and %q", exit, ending.stderr)
	}
	s.sh(s.h, "root", "systemctl stop other"+besideCommand)
	s.awaitListener(besideCommand, "agentd")
	shell.send(strings.NewReader("alive\n"))
	if _, exit := shell.finish(); exit != 0 || s.sh(s.h, "dana", "cat shell") != "alive\n" {
		s.t.Errorf("a command beside a lost listener: got exit %d", exit)
	}
}

func (s plainSSH) awaitListener(port, program string) {
	s.t.Helper()
	s.nothing(s.h, "root", "ss -4Hltnp sport = "+port+" | grep -q "+program+" || echo no listener of "+program)
}

func (s plainSSH) refusesTwins() {
	s.must("fleet", "rename", "web.example", "Web.Example")
	s.says(`$ssh web.example.fleet id -un; $ssh WEB.example.fleet id -un`, "dana\ndana\n")

	// After a rename on another workstation, the link has the former spelling.
	s.says(`links=$(echo home/.local/state/fleet/planes/*/links.json); cp -p $links saved
fleet rename Web.Example WEB.example; mv saved $links; fleet ls; $ssh web.example.fleet id -un; fleet rename WEB.example Web.Example`, "\ndana\n")

	s.says(`fleet admit other --out . >/dev/null; fleet rename other Desk; fleet ls; cat home/.local/state/fleet/ssh/fleet.conf`,
		"\nHost Desk.fleet\n", "\nHost Web.Example.fleet\n")
	s.says(`! $ssh desk.fleet true 2>said; cat said; $ssh $(sed -n 's/.*for desk: ssh //p' said) id -un`, "cannot tell Desk and desk apart", "\nerin\n")
}
