package steps

import (
	"bytes"
	"cmp"
	"context"
	"path"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/plugins/sdk"
)

// OwnAccountHint is the hint for a host that has no room for a system service.
const OwnAccountHint = "use --scope user, without --sudo, for an agent in your own account"

// unwritableDirScript checks, without changing anything, that the account can create files in each given
// directory. For a missing directory, it checks the nearest existing ancestor. It also checks each
// default.target.wants subdirectory, because systemctl enable writes there. For the first problem, it prints
// the cause and the path.
const unwritableDirScript = `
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

// CheckServiceWritable returns an error if the files of a new service cannot be written. It changes nothing, so it can run
// before the host key is confirmed (R2).
func CheckServiceWritable(ctx context.Context, conn hostshell.Runner, h *hostshell.PluginHost, m osservice.ManagerPlugin,
	dirs agentpath.Dirs, details map[string]string) error {
	facts, err := h.Facts(ctx)
	if err != nil {
		return err
	}

	spec := osservice.AgentSpec(dirs, string(h.Scope), facts.User)
	spec.Details = details
	rendered, err := m.Render(ctx, facts, spec)
	if err != nil {
		return err
	}

	var problem, remedy string
	if h.Scope == sdk.ScopeSystem {
		problem, err = findReadOnlyDir(ctx, conn, h, rendered.Files)
	} else {
		problem, remedy, err = findUnwritableDir(ctx, conn, facts, rendered.Files)
	}
	if problem == "" {
		return err
	}

	refusal := fault.New(fault.Refused, "service_unwritable", "cannot write the service files: %s", problem)
	switch _, isJoin := conn.(localConnection); {
	case isJoin: // it has no --scope
		return refusal.WithHint("%s", cmp.Or(remedy, "mount it writable"))
	case h.Scope == sdk.ScopeSystem:
		return refusal.WithHint(OwnAccountHint)
	}
	return refusal.WithHint("use --scope system, or %s", remedy)
}

// findReadOnlyDir describes the first directory in which root cannot put a file. A disk image can have the file already.
func findReadOnlyDir(ctx context.Context, conn hostshell.Runner, h sdk.Host, files []sdk.File) (problem string, _ error) {
	for _, f := range files {
		disk, err := hostshell.CollectFacts(ctx, conn, []hostshell.ExtraFact{hostshell.BaseDirForRoot(path.Dir(f.Path))})
		if err != nil {
			return "", err
		}
		if !disk.BaseUnwritable {
			continue
		}
		if have, _ := osservice.ReadServiceFile(ctx, h, f); !bytes.Equal(have, f.Content) {
			return disk.ExistingBaseDir + " is read-only", nil
		}
	}
	return "", nil
}

// findUnwritableDir describes the first directory in which the account cannot put a file.
func findUnwritableDir(ctx context.Context, conn hostshell.Runner, facts sdk.Facts, files []sdk.File) (problem, remedy string, _ error) {
	script := hostshell.Script{Body: unwritableDirScript}
	for _, f := range files {
		if f.Owner != "root" || facts.UID == 0 {
			script.Args = append(script.Args, path.Dir(f.Path))
		}
	}

	r, err := conn.RunReadOnly(ctx, script)
	if err != nil {
		return "", "", err
	}

	switch why, dir, _ := strings.Cut(string(r.Stdout), " "); {
	case why == "file":
		return dir + " is not a directory", "rename or remove that file", nil
	case why == "own":
		return dir + " is read-only", "mount it writable if necessary, and run on the machine: " + hostshell.CommandLine([]string{"chmod", "u+rwx", dir}), nil
	case why == "foreign" && !strings.HasPrefix(dir+"/", facts.Home+"/"):
		return dir + " belongs to another account", "create the home directory for the account", nil
	case why == "foreign":
		return dir + " belongs to another account", "run on the machine: " + hostshell.CommandLine([]string{"sudo", "chown", facts.User, dir}), nil
	}
	return "", "", nil
}
