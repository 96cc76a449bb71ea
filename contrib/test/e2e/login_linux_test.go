//go:build integration

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

// prints runs fleet and compares its output.
func (w *world) prints(want string, args ...string) {
	w.t.Helper()
	if got := strings.TrimSpace(w.must("fleet", args...)); got != want {
		w.t.Errorf("fleet %s: got %q, want %q", strings.Join(args, " "), got, want)
	}
}

func TestSessionHasWhatLoginHas(t *testing.T) { // R34
	tier.NotWithRace(t, "a small address space")
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	w.sh(h, "root", `echo STAGE=install >>/etc/environment; printf 'dana soft nofile 4096\ndana hard nofile 8192\n' >/etc/security/limits.d/dana.conf`)
	w.sh(h, "dana", `echo 'umask 027' >~/.bashrc; mkdir -p ~/.config/environment.d; echo 'OWN="${STAGE}-d"' >~/.config/environment.d/own.conf`)
	dir := t.TempDir()
	config := filepath.Join(dir, "config")
	configure := func(more string) {
		if err := os.WriteFile(config, []byte("SendEnv SENT_* *\nSetEnv TERM=vt220 SET=config\n"+more), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	configure("")
	w.install(h, "dana", "box", "-F", config)
	w.sh(h, "root", "echo STAGE=later >>/etc/environment")
	w.env = append(w.env, "SENT_A=sent", "KEPT=here")

	const show = `echo $STAGE $OWN $(umask) $(ulimit -Sn) $(ulimit -Hn) $SSH_CLIENT`
	w.prints("later later-d 0027 4096 8192", "exec", "box", "--", "sh", "-c", show)
	w.prints("sent vt220 flag", "exec", "-t", "--env", "SET=flag", "box", "--", "sh", "-c", `echo $SENT_A $TERM $SET $KEPT >shown; cat shown`)
	w.must("fleet", "file", "write", "box:written")
	w.must("fleet", "order", "submit", "box", "--wait", "--", "sh", "-c", show+" >order")
	w.prints("640\ninstall install-d 0027 4096 8192", "exec", "box", "--", "sh", "-c", "stat -c %a written; cat order")
	w.fails(127, "not found", "exec", "box", "--", "missing-program")

	w.sh(h, "dana", `echo 'module() { echo mod; }; export -f module; export s=kept' >>~/.bashrc`)
	w.sh(h, "root", "usermod -s /bin/../bin/bash dana")
	w.prints("mod kept /bin/../bin/bash", "exec", "box", "--", "bash", "-c", "echo $(module) $s $SHELL")
	w.sh(h, "dana", `cp ~/.bashrc ~/saved; echo 'ulimit -Sv 100000' >>~/.bashrc`)
	w.fails(0, "memory or process limits", "exec", "box", "--", "mv", "saved", ".bashrc")

	w.fails(2, "-A needs an ssh-agent", "exec", "-A", "box", "--", "true")
	socket := filepath.Join(dir, "s")
	w.env = append(w.env, "SSH_AUTH_SOCK="+socket)
	w.fails(2, "no such file", "exec", "-A", "box", "--", "true")

	agent := exec.CommandContext(t.Context(), "ssh-agent", "-D", "-a", socket)
	if err := agent.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { agent.Wait() })

	w.poll("the ssh-agent", func() error {
		add := exec.Command("ssh-add", w.lab.KeyPath())
		add.Env = w.env
		return add.Run()
	})

	w.startMux()
	w.prints("", "exec", "box", "--", "sh", "-c", "echo $SSH_AUTH_SOCK")

	// A command on the machine can use the forwarded key to log in, but cannot remove the key from the ssh-agent.
	login := `! ssh-add -D && ssh -o StrictHostKeyChecking=no -o BatchMode=yes ` + h.Addr() + ` id -un && echo $SSH_AUTH_SOCK >socket`
	w.prints("dana", "exec", "-A", "box", "--", "sh", "-c", login)
	w.nothing(h, "dana", `ls "$(cat ~/socket)" 2>/dev/null || true`)
	w.prints("git", "exec", "-A", "box", "--", "sh", "-c",
		`ssh-add -L >key.pub; for n in fleet-login@v1 fleet-order@v1 git; do ssh-keygen -Y sign -f key.pub -n $n >&2 && echo $n; done`)
	if r := w.input("PIPED=yes", "fleet", "exec", "--env-file", "/dev/stdin", "box", "--", "printenv", "PIPED"); !strings.Contains(r.String(), "stdout: yes") {
		t.Errorf(`session: got %+v, want "yes" on stdout`, r)
	}

	configure("ForwardAgent yes\n")
	w.prints("dana", "exec", "box", "--", "sh", "-c", login)
	w.prints("", "exec", "--forward-agent=false", "box", "--", "sh", "-c", "echo $SSH_AUTH_SOCK")

	// The forwarded ssh-agent is reachable again after agentd has restarted.
	w.prints("dana", "exec", "box", "--", "sh", "-c", `systemctl --user restart 'fleet-agent*'; until ssh-add -l >&2; do sleep 0.1; done; `+login)
}

func TestSessionsDoNotKeepLostGroup(t *testing.T) { // R33
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "erin"}}})
	w.sh(h, "root", `echo 'dana ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/dana; groupadd payroll; gpasswd -M dana,erin payroll
echo salaries >/etc/payroll; chgrp payroll /etc/payroll; chmod 640 /etc/payroll; systemctl restart user@$(id -u erin).service`)
	w.install(h, "dana", "system", "--scope", "system")
	w.install(h, "erin", "user")
	w.startMux()
	w.prints("salaries", "file", "cat", "system:/etc/payroll")
	session := strings.TrimSpace(w.must("fleet", "exec", "--detach", "system", "--", "sh", "-c", "until [ -e go ]; do sleep 0.1; done; echo survived"))

	w.sh(h, "root", "gpasswd -M '' payroll")
	w.fails(9, "permission denied", "file", "cat", "system:/etc/payroll")
	w.sh(h, "root", "gpasswd -M dana payroll")
	w.prints("dana payroll", "exec", "system", "--", "sh", "-c", "touch go; id -Gn")
	w.prints("survived", "attach", "system", session)

	t.Log("a command waits for a restart that another client triggered")
	w.sh(h, "dana", `set -e; pid() { systemctl show -P MainPID fleet-agent@dana; }; old=$(pid)
sudo gpasswd -M '' payroll; `+systemData+`/current/agentd token >/dev/null || true
while [ "$(pid)" = "$old" ]; do sleep 0.1; done`)
	w.prints("dana", "exec", "system", "--", "id", "-Gn")

	var remedy string
	blocked := func(want bool) func() error {
		return func() error {
			m := w.show("user")
			i := slices.IndexFunc(m.Readiness.Blockers, func(b wire.Blocker) bool { return b.Code == "groups_changed" })
			if (i >= 0) != want || m.Accepting == want {
				return fmt.Errorf("%+v", m.Readiness)
			}
			if want {
				_, remedy, _ = strings.Cut(m.Readiness.Blockers[i].Remedy, "sudo ")
				remedy, _, _ = strings.Cut(remedy, "; without SSH:")
			}
			return nil
		}
	}
	w.prints("erin payroll", "exec", "user", "--", "id", "-Gn")
	w.poll("the blocker", blocked(true))
	w.sh(h, "root", remedy)
	w.poll("the end of the blocker", blocked(false))
	w.prints("erin", "exec", "user", "--", "id", "-Gn")
}
