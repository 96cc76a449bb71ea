package install

import (
	"context"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/fapolicyd"
	"fleet.example/fleet/core/system/hostshell"
)

// selinuxScript prints two security contexts if SELinux is enforcing: that of the login shell, and that of
// /usr/bin/env, which systemd uses to start the agent. The script changes nothing.
const selinuxScript = `[ "$(cat /sys/fs/selinux/enforce 2>/dev/null)" = 1 ] && id -Z && stat -L -c %C /usr/bin/env`

// testSELinux reports on the host's SELinux setup. It reports nothing unless SELinux is in enforcing mode.
func (t *hostTester) testSELinux(ctx context.Context, conn *ssh.Conn, scope string) {
	begin := time.Now()
	r, err := conn.RunReadOnly(ctx, hostshell.Script{Body: selinuxScript})
	if err != nil {
		t.addStep("selinux", wire.StepWarn, begin, "cannot check SELinux: "+err.Error(), "")
	} else if contexts := strings.Fields(string(r.Stdout)); len(contexts) == 2 {
		status, detail, remedy := judgeSELinux(contexts[0], contexts[1], scope)
		t.addStep("selinux", status, begin, detail, remedy)
	}
}

// judgeSELinux checks the security contexts against what SELinux's "targeted" policy requires. It only warns,
// because a local policy can allow more.
func judgeSELinux(login, env, scope string) (status, detail, remedy string) {
	switch {
	case !strings.Contains(login, ":unconfined_t"):
		return wire.StepWarn, "SELinux confines the account as " + login + ", which might block the agent's programs and socket",
			"use an unconfined account, or install anyway and then allow the operations that SELinux denied; to list them, run: sudo ausearch -m avc -ts recent"
	case scope == agentpath.ScopeSystem && !strings.Contains(env, ":bin_t"):
		return wire.StepWarn, "systemd starts the agent through /usr/bin/env, which needs the SELinux type bin_t but has the context " +
			env, "sudo restorecon /usr/bin/env"
	}
	return wire.StepOK, "enforcing, and the account is unconfined", ""
}

func runsFapolicyd(ctx context.Context, conn *ssh.Conn) bool {
	r, err := conn.RunReadOnly(ctx, hostshell.Script{Body: `[ -e "$1" ] || [ -L "$2" ]`, Args: []string{fapolicyd.PIDFile, fapolicyd.ActiveUnitSymlink}})
	return err == nil && r.ExitCode == 0
}

// testFapolicyd only warns, because the account cannot read the rules, which may already allow the agent.
func (t *hostTester) testFapolicyd(ctx context.Context, conn *ssh.Conn, dirs agentpath.Dirs) {
	begin := time.Now()
	if runsFapolicyd(ctx, conn) {
		t.addStep("fapolicyd", wire.StepWarn, begin, "fapolicyd is running, and blocks the agent unless a rule allows "+dirs.Data, fapolicyd.AllowDirHint(dirs.Data))
	}
}
