//go:build integration

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	gossh "golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/plugins/logind"
)

// TestCompanyHost installs on a host with several difficulties: the account belongs to a Windows domain, root owns
// its ~/.config, logind has KillUserProcesses on, /proc hides process 1, and POSIXLY_CORRECT is set. In addition,
// --fingerprint names one of the host's keys that the SSH client does not prefer. The test runs each remedy exactly
// as fleet prints it.
func TestCompanyHost(t *testing.T) {
	t.Parallel()
	needs(t, "sudo")
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "root"}}})
	const kim = `CORP\kim`
	w.sh(h, "root", `set -e
useradd --badname -m -p '*' -d /home/kim 'CORP\kim'
cp -r /home/dana/.ssh /home/kim/
chown -R 'CORP\kim' /home/kim
mount -o remount,hidepid=2 /proc
echo POSIXLY_CORRECT=1 >>/etc/environment
install -d -o root -m 755 /home/kim/.config`)
	paste := func(text string) {
		t.Helper()
		_, remedy, _ := strings.Cut(text, "sudo ")
		remedy, _, _ = strings.Cut(remedy, "\n")
		w.sh(h, "root", "sudo "+remedy)
	}
	with := func(command, fingerprint string, more ...string) []string {
		return slices.Concat([]string{command, "--fingerprint", fingerprint}, w.dest(h, kim), more)
	}

	// The fingerprint of any of the host's keys confirms the host. This holds with and without an existing pin, and
	// also for a jump host.
	key, _, _, _, err := gossh.ParseAuthorizedKey([]byte(h.HostKeys()[1]))
	if err != nil {
		t.Fatal(err)
	}
	ecdsa, wrong := gossh.FingerprintSHA256(key), "SHA256:"+strings.Repeat("A", 43)
	config := filepath.Join(w.dir, "ssh_config")
	if err := os.WriteFile(config, []byte("IdentityFile "+w.lab.KeyPath()+"\nHost jump\nUser root\nHostName "+h.Addr()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if out := w.must("fleet", "test", "dana@"+h.Addr(), "-F", config, "-J", "jump", "--fingerprint",
		"jump="+ecdsa, "--fingerprint", ecdsa); strings.Count(out, "jump-host-key") != 1 {
		t.Errorf("want one step for the jump host, got %s", out)
	}
	w.must("fleet", with("trust", ecdsa)...)
	w.fails(6, "does not match --fingerprint", with("install", wrong)...)

	const foreign = "/home/kim/.config belongs to another account"
	if r := w.run("fleet", with("test", w.fingerprint(h))...); r.exit != 9 || !strings.Contains(r.out, foreign) {
		t.Errorf("want a test that names ~/.config, got %s", r)
	}
	refused := w.fails(9, foreign, w.installArgs(h, kim, "kim")...)
	if rows := w.machines(); len(rows) > 0 {
		t.Errorf("the refused install left %+v", rows)
	}
	paste(refused.err)
	w.install(h, kim, "kim")
	if pins := w.must("fleet", "trust", "ls"); !strings.Contains(pins, ecdsa) {
		t.Errorf("the install replaced the pin: %s", pins)
	}
	if out := w.must("fleet", "exec", "kim", "--", "systemctl", "--user", "-P", "OOMPolicy", "show", "fleet-agent*"); out != "continue\n" {
		t.Errorf("OOMPolicy is %q", out)
	}
	paste(logind.EnableLingerCommand(kim))
	if out := w.must("fleet", with("test", ecdsa)...); !regexp.MustCompile(`(?m)linger .* on$`).MatchString(out) {
		t.Errorf("want an account that lingers, got %s", out)
	}
	w.must("fleet", "uninstall", "kim")

	// With KillUserProcesses, logind kills an agent that runs in a login session, even if the account lingers.
	w.sh(h, "root", `mkdir -p /etc/systemd/logind.conf.d
printf '[Login]\nKillUserProcesses = yes\n' >/etc/systemd/logind.conf.d/strict.conf
systemctl restart systemd-logind`)
	w.fails(9, "blocked by login_bound_service", w.installArgs(h, kim, "plain", "--service-manager", "plain")...)
	probe := func() string {
		out, err := exec.CommandContext(t.Context(), "ssh", "-F", config, "-o", "StrictHostKeyChecking=no",
			"-o", "UserKnownHostsFile=/dev/null", kim+"@"+h.Addr(),
			"cd .local/share/fleet-agent/*/ && current/agentd-probes --data $PWD").Output()
		if err != nil {
			t.Fatal(err)
		}
		return string(out)
	}
	if out := probe(); !strings.Contains(out, "login_bound_service") {
		t.Errorf("want a blocker, got %s", out)
	}
	paste(logind.KillExemptionCommand(kim, "root"))
	if out := probe(); strings.Contains(out, "login_bound_service") {
		t.Errorf("the remedy does not help: %s", out)
	}

	// The agent of this domain account also works as a system service. Its sessions must get the resource limits of a
	// login, not systemd's defaults. The test lowers these defaults to the values of RHEL 8.
	w.must("fleet", "uninstall", "plain")
	w.sh(h, "root", `echo 'ALL ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/all
echo '* - nofile 8192' >/etc/security/limits.d/files.conf
echo DefaultLimitNOFILE=1024:4096 >>/etc/systemd/system.conf; systemctl daemon-reload`)
	w.install(h, kim, "system", "--scope", "system")
	w.prints("8192", "exec", "system", "--", "sh", "-c", "ulimit -n")
	w.must("fleet", "uninstall", "system")
	w.nothing(h, "root", "find /etc/systemd -name 'fleet-agent*'")

	// Run fleet as in a container: its user ID has no line in /etc/passwd, and its SSH key belongs to root and is
	// readable through the group.
	w.sys("sh", "-ec", `cd "$1"; chmod 711 .; mkdir -m 755 pod; cp -R "$2" pod/bin; install -m 440 "$3" pod/key; install -d -o 1000680000 pod/home`,
		"sh", w.dir, w.bin, w.lab.KeyPath())
	pod := filepath.Join(w.dir, "pod")
	cmd := exec.CommandContext(t.Context(), pod+"/bin/fleet", "plugin", "test",
		"probe-host", "--host", "dana@"+h.Addr(), "-i", pod+"/key", "--fingerprint", ecdsa)
	cmd.Dir, cmd.Env = pod, []string{"PATH=/usr/bin:/bin", "HOME=" + pod + "/home", "XDG_RUNTIME_DIR=" + pod + "/home", "FLEET_NO_MUX=1"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 1000680000}}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("without a passwd line: %v: %s", err, out)
	}

	// If the pinned host key has changed, the install stops, even if --fingerprint matches another key of the host
	// (R2).
	w.sh(h, "root", `cd /etc/ssh && rm ssh_host_ecdsa_key* && ssh-keygen -q -t ecdsa -N '' -f ssh_host_ecdsa_key`)
	w.fails(6, "host key changed", w.installArgs(h, kim, "system")...)
}
