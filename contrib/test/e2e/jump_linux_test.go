//go:build integration

package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

// newKey creates a key pair and returns the private key's path and the public key's line.
func (w *world) newKey(name string) (file, public string) {
	w.t.Helper()
	file = filepath.Join(w.dir, name)
	w.sys("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", name, "-f", file)
	b, err := os.ReadFile(file + ".pub")
	if err != nil {
		w.t.Fatal(err)
	}
	return file, strings.TrimSpace(string(b))
}

// sshConfig writes an ssh configuration and returns the flags that select it.
func (w *world) sshConfig(text string) []string {
	w.t.Helper()
	file := filepath.Join(w.dir, "ssh_config")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		w.t.Fatal(err)
	}
	return []string{"-F", file}
}

// noPlugins waits until no transport plugin of this world runs.
func (w *world) noPlugins() {
	w.t.Helper()
	w.poll("the transport plugins to end", func() error {
		if left := w.plugins(); left != "" {
			return fmt.Errorf("still running: %s", left)
		}
		return nil
	})
}

// w.plugins lists the transport plugins that run with this world's home directory.
func (w *world) plugins() string {
	var out strings.Builder
	names, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		w.t.Fatal(err)
	}

	for _, name := range names {
		argv, err := os.ReadFile(name)
		if err != nil || !bytes.HasPrefix(argv, []byte("fleet-transport-")) {
			continue
		}
		env, _ := os.ReadFile(filepath.Join(filepath.Dir(name), "environ"))
		if bytes.Contains(env, []byte("HOME="+w.dir+"/home\x00")) {
			fmt.Fprintf(&out, "%s %s\n", filepath.Dir(name), bytes.ReplaceAll(argv, []byte{0}, []byte(" ")))
		}
	}

	return out.String()
}

func TestInstallThroughJumpHost(t *testing.T) { // R2, R32, R40, R41
	t.Parallel()
	w := newWorld(t)
	key, public := w.newKey("bastion-key")
	bastion := w.host(lab.HostSpec{Name: "bastion", Accounts: []lab.Account{{Name: "jay"}}, NoLabKey: true, AuthorizedKeys: []string{public}})
	box := w.host(lab.HostSpec{Name: "box", Hidden: true, From: []string{"bastion"}})
	config := w.sshConfig(fmt.Sprintf(`
Host bastion
  HostName %s
  User jay
  IdentityFile %s
  IdentitiesOnly yes
Host box
  HostName %s
  User dana
  IdentityFile %s
  ProxyJump bastion
  ServerAliveInterval 1
  ServerAliveCountMax 15
`, bastion.Addr(), key, box.Addr(), w.lab.KeyPath()))

	// While the bastion's host key is not confirmed, fleet does not log in there, and the error
	// names the bastion.
	r := w.fails(6, "jump host "+bastion.Addr(), append([]string{"test", "box"}, config...)...)
	if !strings.Contains(r.err, "--fingerprint bastion=SHA256:") {
		t.Errorf("want the --fingerprint flag for the bastion, got %s", r)
	}
	w.fails(6, "jump host "+bastion.Addr(), append([]string{"install", "box", "--name", "box", "--fingerprint", w.fingerprint(box)}, config...)...)
	w.fails(6, "does not match --fingerprint",
		append([]string{"install", "box", "--name", "box", "--fingerprint", "bastion=" + w.fingerprint(box)}, config...)...)
	if said := w.sh(bastion, "root", "journalctl --no-pager -q | grep -ciE 'accepted|userauth|invalid user' || true"); strings.TrimSpace(said) != "0" {
		t.Errorf("fleet logged in to an unconfirmed jump host: %s",
			w.sh(bastion, "root", "journalctl --no-pager -q | grep -iE 'accepted|userauth|invalid user'"))
	}
	w.fails(2, "does not go through nowhere", append([]string{"install", "box", "--fingerprint", "nowhere=" + w.fingerprint(box)}, config...)...)

	// With the fingerprints of the bastion and the target, `fleet test` connects, but stores no
	// pins.
	confirm := append([]string{"--fingerprint", "bastion=" + w.fingerprint(bastion), "--fingerprint", w.fingerprint(box)}, config...)
	var test wire.InstallTestResult
	if err := json.Unmarshal([]byte(w.must("fleet", append([]string{"test", "box", "--json"}, confirm...)...)), &test); err != nil {
		t.Fatal(err)
	}
	if len(test.JumpHosts) != 1 || test.JumpHosts[0].KeyConfirmedBy != "fingerprint" || test.JumpHosts[0].HostKey.Fingerprint != w.fingerprint(bastion) {
		t.Errorf("want one jump host whose key was confirmed by its fingerprint, got %+v", test.JumpHosts)
	}
	if out := w.must("fleet", "trust", "ls"); out != "" {
		t.Errorf("fleet test stored the pin %s", out)
	}

	var doc wire.InstallResult
	out := w.must("fleet", append([]string{"install", "box", "--name", "box", "--json"}, confirm...)...)
	if err := json.Unmarshal([]byte(out), &doc); err != nil {
		t.Fatal(err)
	}
	if len(doc.JumpHosts) != 1 || doc.JumpHosts[0].Host != "jay@"+bastion.Addr()+":22" || doc.JumpHosts[0].KeyConfirmedBy != "fingerprint" {
		t.Errorf("want one jump host whose key was confirmed by its fingerprint, got %+v", doc.JumpHosts)
	}

	if out := w.must("fleet", "trust", "ls"); !strings.Contains(out, box.Addr()+" via "+bastion.Addr()) {
		t.Errorf("want a pin for the box behind the bastion, got %s", out)
	}

	for _, mux := range []bool{false, true} {
		args := []string{"exec", "-i", "box", "--", "sh", "-c", "cat; echo err >&2; exit 3"}
		if !mux {
			args = append([]string{"--no-mux"}, args...)
		}
		if r := w.input("in", "fleet", args...); r.out != "in" || r.err != "err\n" || r.exit != 3 {
			t.Errorf(`input("in", "fleet", args): got mux %v, %+v; want r.out = "in", r.err = "err\n" and exit 3`, mux, r)
		}
	}

	// `fleet host link` stores the jump host from -J.
	w.must("fleet", "host", "unlink", "box")
	w.must("fleet", "host", "link", "box", "dana@"+box.Addr(), "-i", w.lab.KeyPath(), "-J", "bastion", config[0], config[1])
	if r := w.run("fleet", "--no-mux", "exec", "box", "--", "echo", "here"); r.out != "here\n" {
		t.Errorf(`want the output "here", got %s`, r)
	}
	w.noPlugins()

	// If the bastion dies during a command, the error names the bastion, and no plugin is
	// left.
	c := w.cmd(t.Context(), "fleet", "--no-mux", "exec", "box", "--", "sh", "-c", "echo begun; sleep 300")
	stdout, err := c.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}

	var said lockedBuffer
	c.Stderr = &said
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}

	if b := make([]byte, 6); !readAll(stdout, b) || string(b) != "begun\n" {
		t.Fatalf("want the output \"begun\", got %q: %s", b, said.String())
	}
	if w.plugins() == "" {
		t.Error("no transport plugin runs during the command")
	}
	if err := bastion.PowerCut(t.Context()); err != nil {
		t.Fatal(err)
	}

	if err := w.lab.Refuse(t.Context(), bastion); err != nil {
		t.Fatal(err)
	}

	begin := time.Now()
	w.poll("an error about the lost bastion", func() error {
		if !strings.Contains(said.String(), "jump host jay@"+bastion.Addr()+":22") {
			return fmt.Errorf("it says %q", said.String())
		}
		return nil
	})

	t.Logf("said after %v: %s", time.Since(begin).Round(time.Millisecond), said.String())
	c.Process.Kill()
	c.Wait()
	w.noPlugins()
}

func readAll(r interface{ Read([]byte) (int, error) }, b []byte) bool {
	for n := 0; n < len(b); {
		m, err := r.Read(b[n:])
		if n += m; err != nil && n < len(b) {
			return false
		}
	}
	return true
}

// TestJumpHostsWithDifferentLogins goes through two jump hosts that accept different users
// and keys. A separate ssh-agent holds one of the keys.
func TestJumpHostsWithDifferentLogins(t *testing.T) { // R2, R32
	t.Parallel()
	w := newWorld(t)
	key1, public1 := w.newKey("k1")
	key2, public2 := w.newKey("k2")

	first := w.host(lab.HostSpec{
		Name:           "first",
		Accounts:       []lab.Account{{Name: "jay"}},
		NoLabKey:       true,
		AuthorizedKeys: []string{public1},
		SSHDConfig:     "MaxAuthTries 2",
	})

	second := w.host(lab.HostSpec{
		Name:           "second",
		Accounts:       []lab.Account{{Name: "kay"}},
		NoLabKey:       true,
		AuthorizedKeys: []string{public2},
		SSHDConfig:     "Port 2022",
		Hidden:         true,
		From:           []string{"first"},
	})

	box := w.host(lab.HostSpec{Name: "box", Hidden: true, From: []string{"second"}})
	agent := w.agent("second", key2)
	if err := os.Remove(key2); err != nil { // now only the ssh-agent has the key
		t.Fatal(err)
	}

	config := w.sshConfig(fmt.Sprintf(`
Host first
  HostName %s
  User jay
  IdentityFile %s
Host second
  HostName %s
  Port 2022
  User kay
  IdentityFile %s.pub
  IdentityAgent %s
  ProxyJump first
Host box
  HostName %s
  User dana
  IdentityFile %s
  IdentityAgent none
  ProxyJump second
`, first.Addr(), key1, second.Addr(), key2, agent, box.Addr(), w.lab.KeyPath()))

	args := append([]string{"--fingerprint", "first=" + w.fingerprint(first), "--fingerprint", "second=" + w.fingerprint(second),
		"--fingerprint", w.fingerprint(box)}, config...)
	w.must("fleet", append([]string{"install", "box", "--name", "box"}, args...)...)
	if r := w.run("fleet", "--no-mux", "exec", "box", "--", "echo", "here"); r.out != "here\n" {
		t.Errorf(`want the output "here", got %s`, r)
	}

	// A changed host key of the second jump host stops every connection, and the error
	// names that host.
	w.sh(second, "root", "rm /etc/ssh/ssh_host_*; ssh-keygen -A >/dev/null; systemctl restart ssh")
	w.awaitSSHD(second, "2022")
	w.fails(255, "jump host", "--no-mux", "exec", "box", "--", "true")
	r := w.fails(6, "host key changed: ["+second.Addr()+"]:2022 via "+first.Addr(), append([]string{"test", "box"}, config...)...)
	if !strings.Contains(r.err, "jump host kay@"+second.Addr()+":2022") || !strings.Contains(r.err, "fleet trust second") {
		t.Errorf("want the jump host and the command that confirms its key, got %s", r)
	}
	// Pinning the new key of the jump host also repairs the connections that go through it.
	fp := strings.Fields(w.sh(second, "root", "ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub"))[1]
	w.must("fleet", append([]string{"trust", "second", "--fingerprint", fp}, config...)...)
	if r := w.run("fleet", "--no-mux", "exec", "box", "--", "echo", "here"); r.out != "here\n" {
		t.Errorf(`want the output "here", got %s`, r)
	}

	// If a jump host forbids forwarding, the error names it and repeats sshd's message.
	w.sh(second, "root", "echo 'AllowTcpForwarding no' | cat - /etc/ssh/sshd_config >/tmp/c && cp /tmp/c /etc/ssh/sshd_config && systemctl restart ssh")
	w.awaitSSHD(second, "2022")
	w.fails(7, "administratively prohibited", append([]string{"test", "box"}, config...)...)
	w.noPlugins()
}

// w.agent starts an ssh-agent that holds the keys, and returns the path of its socket.
func (w *world) agent(name string, keys ...string) string {
	w.t.Helper()
	socket := filepath.Join(w.dir, name+".agent")
	c := exec.Command("ssh-agent", "-D", "-a", socket)
	if err := c.Start(); err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { c.Process.Kill(); c.Wait() })

	w.poll("an ssh-agent", func() error {
		conn, err := net.Dial("unix", socket) // the file exists before ssh-agent listens
		if err == nil {
			conn.Close()
		}
		return err
	})

	for _, k := range keys {
		add := exec.Command("ssh-add", "-q", k)
		add.Env = append(os.Environ(), "SSH_AUTH_SOCK="+socket)
		if out, err := add.CombinedOutput(); err != nil {
			w.t.Fatalf("cannot add a key to ssh-agent: %v: %s", err, out)
		}
	}

	return socket
}

// bashProxy is a bash script for use as a ProxyCommand. It discards its stderr after connecting, because cat and kill can
// fail if the connection closes before SIGHUP arrives, and fleet would print their errors.
const bashProxy = `exec 3<>/dev/tcp/%h/%p 2>/dev/null; cat <&0 >&3 & cat <&3; kill $!`

// TestInstallThroughProxyCommand reaches a hidden host through ProxyCommand.
func TestInstallThroughProxyCommand(t *testing.T) { // R2, R41
	t.Parallel()
	w := newWorld(t)
	bastion := w.host(lab.HostSpec{Name: "bastion", Accounts: []lab.Account{{Name: "jay"}}})
	box := w.host(lab.HostSpec{Name: "box", Hidden: true, From: []string{"bastion"}})

	known := filepath.Join(w.dir, "known_hosts")
	if err := os.WriteFile(known, []byte(bastion.KnownHosts()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	ssh := fmt.Sprintf("ssh -F none -i %s -o UserKnownHostsFile=%s -o BatchMode=yes -W %%h:%%p jay@%s", w.lab.KeyPath(), known, bastion.Addr())
	flags := append(w.dest(box, "dana"), "-o", "ProxyCommand="+ssh)
	w.must("fleet", append([]string{"install", "--name", "box", "--fingerprint", w.fingerprint(box)}, flags...)...)
	if r := w.run("fleet", "--no-mux", "exec", "box", "--", "echo", "here"); r.out != "here\n" {
		t.Errorf(`want the output "here", got %s`, r)
	}

	if out := w.must("fleet", "trust", "ls"); !strings.Contains(out, box.Addr()+" via ProxyCommand") {
		t.Errorf("want a pin for the box behind the ProxyCommand, got %s", out)
	}

	command := fmt.Sprintf(`bash -c 'exec 3<>/dev/tcp/%s/22; cat <&3 & cat >&3'`, bastion.Addr())
	if r := w.run("fleet", "test", "jay@"+bastion.Addr(), "-i", w.lab.KeyPath(), "-o",
		"ProxyCommand="+command); !strings.Contains(r.out, "connect          ok") {
		t.Errorf("a shell as ProxyCommand: want a connection, got %s", r)
	}

	for what, c := range map[string]struct{ command, words string }{
		"not found":           {"no-such-program-at-all %h", "ended: exit status 127; its last output was"},
		"exits at once":       {"sh -c 'echo because >&2; exit 9'", `ended: exit status 9; its last output was "because"`},
		"is killed":           {"sh -c 'echo SSH-2.0-x; kill -9 $$'", "ended: signal: killed"},
		"ends when talked to": {"sh -c 'read line; echo because >&2; exit 4'", `ended: exit status 4; its last output was "because"`},
		"prints garbage":      {"sh -c 'yes garbage'", "sh -c 'yes garbage'"},
		"says nothing":        {"sleep 600", "sleep 600"},
		"ends after a line":   {"sh -c 'echo SSH-2.0-x; echo because >&2; exit 4'", `ended: exit status 4; its last output was "because"`},
	} {
		timeout := "ConnectTimeout=3600" // if fleet does not notice the failure, the command counts as hung
		if what == "says nothing" {
			timeout = "ConnectTimeout=15" // includes the start of the plugin, which takes seconds on a busy computer
		}
		w.fails(7, c.words, "test", "dana@"+box.Addr(), "-i", w.lab.KeyPath(), "-o", timeout, "-o", "ProxyCommand="+c.command)
	}

	w.noPlugins()

	// fleet prints the ProxyCommand's standard error while it waits for the connection, even if the mux opens the
	// connection.
	w.must("fleet", "uninstall", "box")
	talks := filepath.Join(w.dir, "talks")
	script := "#!/bin/sh\necho a word of the program >&2\ntest ! -e " + w.dir +
		"/down || exit 3\nexec " + strings.NewReplacer("%h", "$1", "%p", "$2").Replace(ssh) + "\n"
	if err := os.WriteFile(talks, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}

	w.must("fleet", append([]string{"install", "--name", "box"}, append(w.dest(box, "dana"), "-o", "ProxyCommand="+talks+" %h %p")...)...)
	w.startMux()
	if r := w.run("fleet", "exec", "box", "--", "true"); r.exit != 0 || r.err != "a word of the program\n" {
		t.Errorf("want exit 0 and the standard error of the ProxyCommand, got %s", r)
	}

	if r := w.run("fleet", "exec", "box", "--", "true"); r.exit != 0 || r.err != "" {
		t.Errorf("want exit 0 and no standard error, got %s", r)
	}

	w.must("fleet", "mux", "stop")
	if err := os.WriteFile(w.dir+"/down", nil, 0o600); err != nil {
		t.Fatal(err)
	}

	w.must("fleet", "mux", "start")
	if r := w.fails(255, "exit status 3", "exec", "box", "--", "true"); !strings.HasPrefix(r.err, "a word of the program\n") {
		t.Errorf("want the standard error of the ProxyCommand first, got %s", r)
	}

	// If fleet-host or the plugin is killed, the ProxyCommand ends too.
	for _, victim := range []string{"fleet-host", "fleet-transport-proxycommand"} {
		mark := fmt.Sprintf("%d.%s", os.Getpid(), victim)
		c := w.cmd(t.Context(), "fleet", "test", "dana@"+box.Addr(), "-i", w.lab.KeyPath(), "-o", "ConnectTimeout=60",
			"-o", fmt.Sprintf(`ProxyCommand=sh -c 'echo SSH-2.0-x; exec sleep 600' %s`, mark))
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}

		var pid int
		w.poll("the plugin to start", func() error {
			pid = 0
			names, _ := filepath.Glob("/proc/[0-9]*/cmdline")
			for _, name := range names {
				argv, err := os.ReadFile(name)
				if err == nil && strings.HasPrefix(string(argv), victim+"\x00") && w.ours(name) {
					fmt.Sscanf(name, "/proc/%d/", &pid)
				}
			}

			if pid == 0 || w.plugins() == "" {
				return fmt.Errorf("no %s yet", victim)
			}

			return nil
		})

		syscall.Kill(pid, syscall.SIGKILL)
		c.Wait()
		w.noPlugins()

		w.poll("the ProxyCommand to end", func() error {
			names, _ := filepath.Glob("/proc/[0-9]*/environ")
			for _, name := range names {
				argv, _ := os.ReadFile(filepath.Join(filepath.Dir(name), "cmdline"))
				if bytes.HasPrefix(argv, []byte("sleep\x00600\x00")) && w.ours(name) {
					return fmt.Errorf("%s still runs", name)
				}
			}
			return nil
		})
	}
}

// w.ours reports whether a process runs with this world's home directory. The argument is the
// path of a file in /proc/PID.
func (w *world) ours(name string) bool {
	env, _ := os.ReadFile(filepath.Join(filepath.Dir(name), "environ"))
	return bytes.Contains(env, []byte("HOME="+w.dir+"/home\x00"))
}

func TestRefusingJumpHostIsTriedOnce(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "eve"}, {Name: "jay"}}})
	config := w.sshConfig(fmt.Sprintf("IdentityFile %s\nHost inner\n  HostName %s\n  ProxyJump jay@%[2]s\n", w.lab.KeyPath(), h.Addr()))
	list := fmt.Sprintf("dana@inner fingerprint=%[1]s label.behind=jump\neve@inner fingerprint=%[1]s label.behind=jump\n", w.fingerprint(h))
	w.must("fleet", append([]string{"trust", "jay@" + h.Addr(), "--fingerprint", w.fingerprint(h)}, config...)...)
	if r := w.input(list, "fleet", append([]string{"install", "--hosts", "-"}, config...)...); r.exit != 0 {
		t.Fatalf("got %+v, want exit 0", r)
	}

	w.noPlugins()
	w.sh(h, "root", "rm /home/jay/.ssh/authorized_keys")
	r := w.run("fleet", "--no-mux", "exec", "-l", "behind=jump", "--parallel", "1", "--", "true")
	if said := r.out + r.err; strings.Count(said, "cannot log in to jay@") != 1 || strings.Count(said, "was not retried") != 1 {
		t.Errorf("want one refused login, got %s", r)
	}
	w.noPlugins()
}
