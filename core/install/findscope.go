package install

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/sshlink"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
)

// An account can have two installations on one host, one in each scope. Each is a separate machine, so an
// operation on one must never touch the other.

// foundInstallation describes an agentd installation that was found on the host.
type foundInstallation struct {
	scope     string
	machineID string // the machine ID in the credential file, or "" if there is no credential
}

// locateScript prints SCOPE:MACHINE for each installation. $1 is the system-scope data directory, and $2 is
// the user-scope one.
const locateScript = `
for scope in system user; do
  if [ -e "$1/installation" ]; then
    m=$(` + steps.PrintMachineIDCommand + ` "$1/credential" "$1/credential.next" 2>/dev/null | head -n 1)
    echo "$scope:$m"
  fi
  shift
done
true`

// findScope returns the scope in which the linked machine is installed, or "" if the account has no installation.
// If l.Machine is empty, the account must have at most one installation. A non-empty `scope` argument
// restricts the search to that scope.
func findScope(ctx context.Context, c *ssh.Conn, dirsByScope map[string]agentpath.Dirs, l sshlink.Link, scope string) (string, error) {
	all, err := listInstalled(ctx, c, dirsByScope)
	if err != nil {
		return "", err
	}
	return chooseScope(slices.DeleteFunc(all, func(in foundInstallation) bool { return scope != "" && in.scope != scope }), l)
}

func listInstalled(ctx context.Context, c *ssh.Conn, dirsByScope map[string]agentpath.Dirs) ([]foundInstallation, error) {
	b, err := c.RunForOutput(ctx,
		hostshell.Script{Args: []string{dirsByScope[agentpath.ScopeSystem].Data, dirsByScope[agentpath.ScopeUser].Data}, Body: locateScript})
	return parseInstalled(string(b)), err
}

// preferAdmitted filters out installations without a credential, which are left over from failed installs. If
// none has a credential, it returns the whole list.
func preferAdmitted(all []foundInstallation) []foundInstallation {
	admitted := slices.DeleteFunc(slices.Clone(all), func(in foundInstallation) bool { return in.machineID == "" })
	if len(admitted) > 0 {
		return admitted
	}
	return all
}

// parseInstalled reads the output of locateScript.
func parseInstalled(out string) []foundInstallation {
	var all []foundInstallation
	for word := range strings.FieldsSeq(out) {
		scope, machine, _ := strings.Cut(word, ":")
		all = append(all, foundInstallation{scope, machine})
	}
	return all
}

// chooseScope picks the installation that matches the link, and returns its scope (see findScope). An installation
// without a credential has no machine ID, so it is matched by scope instead.
func chooseScope(all []foundInstallation, l sshlink.Link) (string, error) {
	switch {
	case len(all) == 0:
		return "", nil
	case l.MachineID == "" && len(all) == 1:
		return all[0].scope, nil
	case l.MachineID == "":
		return "", fault.New(fault.Refused, "two_installations", "the account has two installations, one with scope user and one with scope system").
			WithHint("choose one with --scope, or remove one with fleet uninstall")
	}

	scope, best := "", 0
	for _, in := range all {
		fit := 0
		switch {
		case in.machineID == l.MachineID && in.scope == l.Scope:
			fit = 3
		case in.machineID == l.MachineID:
			fit = 2
		case in.machineID == "" && (l.Scope == "" || in.scope == l.Scope):
			fit = 1
		}

		if fit > best {
			scope, best = in.scope, fit
		}
	}

	if best == 0 {
		what := "has no credential, so it is not machine " + l.MachineID // an unfinished installation in another scope (user or system)
		for _, in := range all {
			if in.machineID != "" {
				what = fmt.Sprintf("is machine %s, not %s", in.machineID, l.MachineID)
			}
		}
		return "", fault.New(fault.Refused, "row_mismatch", "the agent at this SSH destination %s", what).
			WithHint("to set the correct destination, run: fleet host link %s HOST", l.MachineID)
	}

	return scope, nil
}
