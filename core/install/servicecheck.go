package install

import (
	"context"
	"path"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/fapolicyd"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/plugins/sdk"
)

// unwritableScript checks, without changing anything, that the account can create files in each given
// directory. For a missing directory, it checks the nearest existing ancestor. It also checks each
// default.target.wants subdirectory, because systemctl enable writes there. For the first problem, it prints
// the cause and the path.
const unwritableScript = `
for d; do
  for d in "$d" "$d/default.target.wants"; do
    while [ -n "$d" ] && [ ! -e "$d" ] && [ ! -L "$d" ]; do d=${d%/*}; done
    d=${d:-/}
    if [ ! -d "$d" ]; then why=file
    elif [ -w "$d" ] && [ -x "$d" ]; then continue
    elif [ -O "$d" ]; then why=own
    else why=foreign
    fi
    printf '%s %s' "$why" "$d"
    exit
  done
done`

// checkUserServiceWritable returns an error if the account cannot write the user-scope service files. It changes
// nothing, so it can run before the host key is confirmed (R2).
func checkUserServiceWritable(ctx context.Context, conn *ssh.Conn, h *hostshell.PluginHost, m osservice.ManagerPlugin,
	dirs agentpath.Dirs, details map[string]string) error {
	facts, err := h.Facts(ctx)
	if err != nil || h.Scope != sdk.ScopeUser {
		return err
	}

	spec := osservice.AgentSpec(dirs, agentpath.ScopeUser, facts.User)
	spec.Details = details
	rendered, err := m.Render(ctx, facts, spec)
	if err != nil {
		return err
	}

	script := hostshell.Script{Body: unwritableScript}
	for _, f := range rendered.Files {
		if f.Owner != "root" || facts.UID == 0 {
			script.Args = append(script.Args, path.Dir(f.Path))
		}
	}

	r, err := conn.RunReadOnly(ctx, script)
	if err != nil {
		return err
	}

	why, dir, _ := strings.Cut(string(r.Stdout), " ")
	refuse := func(cause, remedy string) error {
		return fault.New(fault.Refused, "service_unwritable", "cannot write the service files: %s %s", dir, cause).
			WithHint("use --scope system, or %s", remedy)
	}

	switch why {
	case "file":
		return refuse("is not a directory", "rename or remove that file")
	case "own":
		return refuse("is read-only", "mount it writable if necessary, and run on the machine: "+hostshell.CommandLine([]string{"chmod", "u+rwx", dir}))
	case "foreign":
		if !strings.HasPrefix(dir+"/", facts.Home+"/") {
			return refuse("belongs to another account", "create the home directory for the account")
		}
		return refuse("belongs to another account", "run on the machine: "+hostshell.CommandLine([]string{"sudo", "chown", facts.User, dir}))
	}

	return nil
}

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
