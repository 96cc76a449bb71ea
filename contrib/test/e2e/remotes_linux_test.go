//go:build integration

package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/hostshell"
)

// remote is an account on which an install is difficult, because of its shell, its files or its
// SSH server. `fleet test` and `fleet install` must describe the difficulty with the same text.
type remote struct {
	account lab.Account
	port    int    // port of the SSH server, if not 22
	match   string // lines for the account's Match block in sshd_config(5)
	prepare string // shell script that root runs on the host first
	systemd bool   // whether systemd runs the agent; if not, fleet's service manager "plain" does

	step, detail string // `fleet test` must report this step, with this text in its detail
	verbose      string // `fleet -v exec` must print this text
	refused      string // the install must fail with this text; empty if it must succeed
	remedy       string
	check        string // shell script that the account runs after the install; it must print nothing
}

const noise = "echo 'Welcome to example, {\"all\": 1}'; printf 'no newline at the end of this'; echo fleet- >&2; "

// difficult returns the accounts of one host. Each install takes seconds, so one account
// combines several unrelated difficulties. Only the SSH server on portPAM sets
// XDG_RUNTIME_DIR.
func difficult() []remote {
	long := "/home/" + strings.Repeat("a-long-way-from-here/", 6) + "long"
	const bridge = "refuses channels to UNIX sockets"
	return []remote{
		// Accounts with unusual login shells.
		{account: lab.Account{Name: "fish", Shell: "/usr/bin/fish", Home: "/home/дом-é-家", Files: map[string]string{
			".config/fish/config.fish": "echo hello from fish\nfunction fish_greeting; echo hi; end\n"}}, step: "shell", detail: "fish"},
		{account: lab.Account{Name: "tcsh", Shell: "/usr/bin/tcsh", Home: long, Files: map[string]string{
			".cshrc": "echo hello from tcsh\nset noclobber\n"}}, step: "shell", detail: "tcsh",
			check: `[ -z "$XDG_RUNTIME_DIR" ] || echo there is one; [ ${#HOME} -gt 108 ] || echo short`},
		{account: lab.Account{Name: "zsh", Shell: "/usr/bin/zsh", Files: map[string]string{
			".zshenv": "echo hello from zsh\nsetopt NO_UNSET NO_CLOBBER\n"}}, port: portFewStarts, step: "shell", detail: "zsh"},
		{account: lab.Account{Name: "mksh", Shell: "/usr/bin/mksh"}, port: portNoSFTP, step: "sftp", detail: "no SFTP"},
		{account: lab.Account{Name: "busybox", Shell: "/usr/local/busybox/ash"}, match: "SetEnv PATH=/usr/local/busybox", step: "shell", detail: "ash",
			check: `[ "$(/usr/local/busybox/getconf LONG_BIT)" = 32 ] || echo 64`},

		// Accounts with unusual start-up files, forced commands and home directories.
		{
			account: lab.Account{Name: "noisy", Files: map[string]string{".bashrc": noise + "read -t 0.05 swallowed\nalias sh=false\ncd /usr\n" +
				"PATH=/opt/bash:$PATH; set -efuC -o pipefail; export SHELLOPTS\n"}},
			prepare: "mkdir -p /opt/bash; ln -s /bin/bash /opt/bash/sh", // sh is bash, as on RHEL
			check:   `ls -d /usr/.local /usr/fleet* 2>/dev/null || true`,
		},
		{account: lab.Account{Name: "wrapped"}, match: "ForceCommand /usr/local/bin/wrapper\nBanner /etc/passwd",
			check: `find . -path ./.ssh -prune -o -newer .ssh/authorized_keys ! -type l -perm /022 -print`},
		{account: lab.Account{
			Name:  "spaces",
			Home:  "/home/it's \"a\" home $HOME %h",
			Files: map[string]string{".bashrc": "umask 077\n"},
		}, port: portPAM, systemd: true},

		// Accounts whose SSH server is not OpenSSH, or allows less than usual.
		{account: lab.Account{Name: "dropbear"}, port: portDropbear, step: "forward", detail: "forbids", verbose: bridge},
		{account: lab.Account{Name: "tiny"}, port: portTiny, step: "forward", detail: "forbids", verbose: bridge},
		{account: lab.Account{Name: "notcp"}, match: "AllowTcpForwarding no", step: "forward", detail: "forbids", verbose: bridge},
		{account: lab.Account{Name: "single"}, match: "MaxSessions 1", step: "sftp", detail: "only one session"},
		{account: lab.Account{Name: "narrow"}, match: "MaxSessions 1\nAllowStreamLocalForwarding no", step: "forward", detail: "forbids", verbose: bridge},

		// Accounts in which the agent cannot be installed.
		{account: lab.Account{Name: "sftponly"}, match: "ForceCommand internal-sftp",
			refused: "transfer files, but not to run commands", remedy: "internal-sftp"},
		{account: lab.Account{Name: "nologin", Shell: "/usr/sbin/nologin"},
			refused: "cannot run commands on", remedy: "login shell"},
		{account: lab.Account{Name: "falsesh", Shell: "/bin/false"},
			refused: "cannot run commands on", remedy: "login shell"},
		{account: lab.Account{Name: "nosession"}, match: "MaxSessions 0",
			refused: "does not let the account open a session", remedy: "MaxSessions"},
		{account: lab.Account{Name: "noexec", NoExec: true, Home: "/home/no exec"},
			refused: "programs cannot run in ", remedy: "--scope system"},
		{account: lab.Account{Name: "fixed"}, prepare: "mount -o remount,bind,ro /home/fixed",
			refused: "is read-only", remedy: "writable"},
		{account: lab.Account{Name: "tinyhome", HomeBytes: 8 << 20},
			refused: "has 7 MiB free, but an install needs", remedy: "free some space"},
		{account: lab.Account{Name: "full", HomeBytes: 8 << 20}, prepare: "cat /dev/zero >/home/full/fill 2>/dev/null || true",
			refused: "has 0 MiB free, but an install needs", remedy: "free some space"},
		{account: lab.Account{Name: "nowhere"}, match: "AuthorizedKeysFile /etc/ssh/nowhere",
			prepare: "cp /home/nowhere/.ssh/authorized_keys /etc/ssh/nowhere; chmod 644 /etc/ssh/nowhere; umount -l /home/nowhere; rmdir /home/nowhere",
			refused: "the home directory /home/nowhere does not exist", remedy: "create the home directory"},
	}
}

const (
	portNoSFTP = 2201 + iota
	portFewStarts
	portPAM
	portDropbear
	portTiny
)

const wrapper = "#!/bin/sh\n" + noise + `
cd /var
umask 0
sh -c "$SSH_ORIGINAL_COMMAND"
r=$?
echo goodbye
exit $r
`

// needs() skips the test if one of the programs is not installed on this machine. If the lab is
// required, the test fails instead.
func needs(t *testing.T, programs ...string) {
	t.Helper()
	for _, p := range programs {
		if _, err := exec.LookPath(p); err == nil {
			continue
		}
		if _, err := os.Stat("/usr/sbin/" + p); err == nil {
			continue
		}
		if os.Getenv(lab.RequiredEnv) == "required" {
			t.Fatalf("%s is not installed, and the lab is required", p)
		}
		t.Skipf("%s is not installed", p)
	}
}

func difficultHost(w *world, all []remote) *lab.Host {
	// PAM is off, because each login would otherwise start a systemd user manager, and dozens
	// of them take minutes to start. Without PAM, a login also sets no XDG_RUNTIME_DIR.
	spec := lab.HostSpec{Name: "remotes", SSHDConfig: "UsePAM no\n", Also: []lab.Server{
		{Port: portNoSFTP, NoSFTP: true, SSHDConfig: "UsePAM no\n"},
		{Port: portFewStarts, SSHDConfig: "UsePAM no\nMaxStartups 1\n"},
		{Port: portPAM},
		{Port: portDropbear, Kind: lab.Dropbear},
		{Port: portTiny, Kind: lab.TinySSH},
	}}

	for _, r := range all {
		r.account.NoLinger = !r.systemd
		spec.Accounts = append(spec.Accounts, r.account)
		if r.match != "" {
			spec.SSHDConfig += "Match User " + r.account.Name + "\n" + r.match + "\n"
		}
	}

	spec.Prepare = func(root string) error {
		busybox := filepath.Join(root, "usr/local/busybox")
		if out, err := exec.Command("sh", "-c",
			`mkdir -p "$1" && cp "$(command -v busybox)" "$1" && "$1/busybox" --install -s "$1" && cd "$1" && for a in *; do [ "$a" = busybox ] || ln -sf busybox "$a"; done`,
			"sh", busybox).CombinedOutput(); err != nil {
			return fmt.Errorf("busybox: %w: %s", err, out)
		}

		// Simulate a system with 32-bit programs and a 64-bit kernel.
		getconf := filepath.Join(busybox, "getconf")
		if err := os.Remove(getconf); err != nil && !os.IsNotExist(err) {
			return err
		}

		if err := os.WriteFile(getconf, []byte("#!/bin/sh\n[ \"$1\" = LONG_BIT ] && echo 32\n"), 0o755); err != nil {
			return err
		}

		return os.WriteFile(filepath.Join(root, "usr/local/bin/wrapper"), []byte(wrapper), 0o755)
	}

	return w.host(spec)
}

// r.on returns the arguments with which fleet reaches the account.
func (r remote) on(w *world, h *lab.Host) []string {
	args := w.dest(h, r.account.Name)
	if r.port != 0 {
		args = append(args, "-p", fmt.Sprint(r.port))
	}
	if r.port == portTiny || r.port == portDropbear { // these servers must get keepalives during the test
		args = append(args, "-o", "ServerAliveInterval=1", "-o", "ServerAliveCountMax=15")
	}
	return args
}

func TestInstallOnDifficultAccounts(t *testing.T) { // R3, R32
	t.Parallel()
	needs(t, "fish", "tcsh", "zsh", "mksh", "busybox", "dropbear", "dropbearconvert", "tinysshd")
	w := newWorld(t)
	all := difficult()
	h := difficultHost(w, all)
	w.sh(h, "root", "mount -o remount,noexec /tmp")

	t.Run("all", func(t *testing.T) {
		for _, r := range all {
			t.Run(r.account.Name, func(t *testing.T) {
				t.Parallel()
				w := w.as(t)
				if r.prepare != "" {
					w.sh(h, "root", r.prepare)
				}
				if r.refused != "" {
					r.isRefused(w, h)
				} else {
					r.works(w, h)
				}
			})
		}
	})

	if n := len(w.machines()); n != 0 {
		t.Errorf("the plane still has %d machines", n)
	}
}

// w.as returns a copy of w that reports failures to the subtest t.
func (w *world) as(t *testing.T) *world {
	c := *w
	c.t = t
	return &c
}

func (r remote) isRefused(w *world, h *lab.Host) {
	w.t.Helper()
	said := w.run("fleet", append([]string{"test"}, r.on(w, h)...)...)
	if said.exit == 0 || !strings.Contains(said.out, r.refused) || !strings.Contains(said.out, r.remedy) {
		w.t.Errorf("fleet test: want %q and %q: %s", r.refused, r.remedy, said)
	}

	before := w.sh(h, "root", "find "+hostshell.Quote(w.home(h, r))+" | sort")
	args := append([]string{"install"}, r.on(w, h)...)
	refused := w.fails(9, r.refused, append(args, "--fingerprint", w.fingerprint(h))...)
	if !strings.Contains(refused.err, r.remedy) {
		w.t.Errorf("install names no remedy: %s", refused)
	}

	if after := w.sh(h, "root", "find "+hostshell.Quote(w.home(h, r))+" | sort"); after != before {
		w.t.Errorf("a refused install changed the home directory. After it:\n%s\nBefore it:\n%s", after, before)
	}
}

func (w *world) home(h *lab.Host, r remote) string {
	for _, a := range h.Accounts() {
		if a.Name == r.account.Name {
			return a.Home
		}
	}
	return ""
}

func (r remote) works(w *world, h *lab.Host) {
	w.t.Helper()
	name := r.account.Name
	var doc wire.InstallTestResult

	out := w.must("fleet", append([]string{"test", "--json"}, r.on(w, h)...)...)
	if err := json.Unmarshal([]byte(out), &doc); err != nil {
		w.t.Fatal(err)
	}

	w.stepSays(doc, r.step, r.detail)
	install := append([]string{"install", "--name", name, "--fingerprint", w.fingerprint(h)}, r.on(w, h)...)
	manager := "plain"
	if r.systemd {
		manager = "systemd"
	}

	var installed wire.InstallResult
	if err := json.Unmarshal([]byte(w.must("fleet", append(install, "--json")...)), &installed); err != nil {
		w.t.Fatal(err)
	}

	if m := installed.Machine.Agent.ServiceManager; m != manager {
		w.t.Errorf("the agent runs under the service manager %s, want %s", m, manager)
	}

	got := w.input("in", "fleet", "-v", "exec", "-i", name, "--", "sh", "-c", "id -un; cat; echo err >&2; exit 3")
	if got.out != name+"\nin" || !strings.Contains(got.err, "err\n") || got.exit != 3 || !strings.Contains(got.err, r.verbose) {
		w.t.Errorf("want the account, the input, \"err\" on standard error and exit 3, got %s", got)
	}

	if r.check != "" {
		if r := w.run("fleet", "exec", name, "--", "sh", "-c", "cd; "+r.check); r.out != "" {
			w.t.Errorf("want no output of the check, got %s", r)
		}
	}

	if out := w.must("fleet", "update", name, "--json"); !strings.Contains(out, "runs this version") {
		w.t.Errorf("an update with nothing to do: %s", out)
	}

	w.must("fleet", "uninstall", name)
	w.nothing(h, "root", "find "+hostshell.Quote(w.home(h, r))+" -path '*fleet-agent*'; pgrep -u "+name+" -a 'agentd|supervise'")
}

func (w *world) stepSays(doc wire.InstallTestResult, step, words string) {
	w.t.Helper()
	if step == "" {
		return
	}
	for _, s := range doc.Steps {
		if s.Name == step && strings.Contains(s.Detail, words) {
			return
		}
	}
	w.t.Errorf("no step %s says %q: %+v", step, words, doc.Steps)
}
