package install

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/sshlink"
	"fleet.example/fleet/core/system/hostshell"
)

// RunAgentd runs an agentd command on a linked machine over SSH, and returns its output. `in` is the standard
// input, and may contain secrets. The caller must validate the arguments first, because any usage error is
// taken to mean that agentd is too old for the command.
func (e *Env) RunAgentd(ctx context.Context, l sshlink.Link, in []byte, args ...string) ([]byte, error) {
	open := openToChange
	// The subcommands ls and show only read.
	if len(args) > 1 && (args[1] == "ls" || args[1] == "show") {
		open = openToRead
	}
	return e.runAgentdScript(ctx, l, open, `exec "$data/current/agentd" "$@" --data "$data"`, in, args)
}

// RunAgentdOnSigners is like RunAgentd, but reports whether the command changed the machine's signers.
func (e *Env) RunAgentdOnSigners(ctx context.Context, l sshlink.Link, in []byte, args ...string) (changed bool, _ error) {
	const script = `list() { "$data/current/agentd" signers ls --json --data "$data" </dev/null 2>/dev/null || true; }
before=$(list)
"$data/current/agentd" "$@" --data "$data" >/dev/null || exit
[ "$before" = "$(list)" ] || echo changed`
	out, err := e.runAgentdScript(ctx, l, openToChange, script, in, args)
	return len(out) > 0, err
}

// ListSigners reads the signers of a linked machine over SSH.
func (e *Env) ListSigners(ctx context.Context, l sshlink.Link) ([]wire.Signer, error) {
	out, err := e.RunAgentd(ctx, l, nil, "signers", "ls", "--json")
	if err != nil {
		return nil, err
	}
	var list wire.Signers
	if err := json.Unmarshal(out, &list); err != nil || list.Schema != wire.SchemaSigners {
		return nil, errors.New("the machine did not send its signers")
	}
	return list.Signers, nil
}

// NotSignersError says that a machine lacked some of the keys that it was to remove. It has lost the others.
type NotSignersError struct {
	MissingFingerprints []string
}

func (e *NotSignersError) Error() string {
	return "not a signer of this machine: " + strings.Join(e.MissingFingerprints, ", ")
}

// RemoveSigners removes keys from a linked machine. "number" is the flag --number, with its value. The error can wrap a
// *NotSignersError.
func (e *Env) RemoveSigners(ctx context.Context, l sshlink.Link, number string, fingerprints []string) error {
	_, err := e.runAgentdScript(ctx, l, openToChange, "set +e\n"+RemoveSignersScript, nil, append([]string{number}, fingerprints...))
	// Whatever fleet does not find on its way to the script has a code of its own.
	if fault.CodeOf(err) != fault.CodeFailure || fault.Of(err).ExitStatus != fault.NotFound {
		return err
	}
	missing := slices.DeleteFunc(slices.Clone(fingerprints), func(key string) bool { return !strings.Contains(err.Error(), key) })
	if len(missing) == 0 {
		return err
	}
	return fault.New(fault.NotFound, fault.CodeFailure, "%w", &NotSignersError{missing})
}

// runAgentdScript runs a script that ends as agentd does. The script finds the data directory in $data.
func (e *Env) runAgentdScript(ctx context.Context, l sshlink.Link, open openFunc, body string, in []byte, args []string) ([]byte, error) {
	m := e.newLinkedMachine(l)
	disconnect, err := m.connect(ctx, open)
	if err != nil {
		return nil, err
	}
	defer disconnect()

	if _, err := m.verifyIdentity(ctx); err != nil {
		isMismatchOrRevoked := isMismatchRevokedOrStopped(err) && !steps.HasCode(err, "stopped")
		if isMismatchOrRevoked || ctx.Err() != nil {
			return nil, err
		}
		wouldLogInput := len(in) > 0 && steps.HasCode(err, tooold.CodeAgent) // sudo without the gateway
		if wouldLogInput || m.verifyIdentityOnDisk(ctx) != nil {
			return nil, err
		}
	}

	res, err := m.inst.RemoteShell.RunScript(ctx, withSecretStdin(hostshell.Script{Args: append([]string{m.inst.Dirs.Data}, args...), Body: `
data=$1
shift
` + body}, in))

	switch {
	case err != nil:
		return nil, err
	case res.ExitCode == fault.Usage:
		return nil, tooold.Agent(l.MachineName, "for this command").WithHint("fleet update %s", l.MachineID)
	case res.ExitCode != 0:
		return nil, steps.AgentdError(res)
	}

	return res.Stdout, nil
}
