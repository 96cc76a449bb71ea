package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"

	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/plugins/sdk"
)

// StepKeys is the step of an uninstall that finds colleagues' keys in authorized_keys. It exists only if there are some.
const StepKeys = "keys"

// reportOrRemoveSSHKeys names or removes the colleagues' keys that fleet has written into the account's authorized_keys.
// The caller's own keys stay, so that the caller can still log in. "again" is the uninstall at this host.
func (e *Env) reportOrRemoveSSHKeys(ctx context.Context, p *steps.StepRunner, host *hostshell.PluginHost, home string, again []string) error {
	file := path.Join(home, ".ssh/authorized_keys")
	content, truncated, err := host.ReadFile(ctx, file, sdk.MaxRead)
	if err != nil && e.RemoveColleagueSSHKeys && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	own := e.ownKeyFingerprints()
	rest, names := signerfile.StripTeamAuthorizedKeys(string(content), own)
	if len(names) == 0 {
		return nil
	}

	people := strings.Join(names, ", ")
	return p.RunStep(ctx, StepKeys, func(ctx context.Context) (bool, string, error) {
		switch {
		case !e.RemoveColleagueSSHKeys:
			line := printable.ShellCommand(append(again, "--ignore-missing", "--remove-keys")...)
			return true, file + " still contains the keys of " + people + "; to remove them: " + line, nil
		case truncated:
			return false, "", fmt.Errorf("%s is too long for fleet to edit", file)
		case len(own) == 0:
			return false, "", fmt.Errorf("fleet does not know which key in %s is yours, because you are not logged in", file)
		}

		target, err := host.RunForOutput(ctx, false, hostshell.Script{Args: []string{file}, Body: `if [ -L "$1" ]; then readlink -f "$1"; fi`})
		if err != nil {
			return false, "", err
		}

		file := cmp.Or(strings.TrimSuffix(string(target), "\n"), file) // a symbolic link stays one
		_, err = host.WriteFile(ctx, file, []byte(cmp.Or(rest, "\n")), 0o600, false)
		return false, "removed the keys of " + people + " from " + file, err
	})
}

// ownKeyFingerprints returns the fingerprints of the caller's keys.
func (e *Env) ownKeyFingerprints() []string {
	if e.Links == nil {
		return nil
	}
	return e.Links.OwnKeyFingerprints()
}
