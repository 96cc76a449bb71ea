package install

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/system/hostshell"
)

// deliverCredentialAndProxy runs the "credential" step: it delivers the credential, and then configures the proxy.
// The order matters, because agentd tests the proxy by connecting to the plane, whose URL and trust roots
// arrive with the credential.
func (op *installer) deliverCredentialAndProxy(ctx context.Context) (bool, string, error) {
	if err := op.conn.StartSudoGateway(ctx, op.inst.Dirs); err != nil { // sudo must not log the secrets
		return false, "", err
	}
	if err := writeSudoAccessMarker(ctx, op.inst); err != nil {
		return false, "", err
	}

	skipped, note, err := op.deliverCredential(ctx)
	if err != nil {
		return false, "", err
	}

	args, in := op.opts.Proxy.AgentdArgs()
	script := hostshell.Script{Args: append([]string{op.inst.Dirs.Data, op.activation.TargetVersion}, args...), Body: `
data=$1 version=$2
shift 2
export ` + proxy.InstallingEnvVar + `=1
exec "$data/versions/$version/agentd" "$@" --data "$data"`}

	res, err := op.inst.RemoteShell.RunScript(ctx, withSecretStdin(script, in))
	switch {
	case err != nil:
		return false, "", err
	case res.ExitCode == 0:
		return skipped && in == nil, strings.Trim(note+"; "+string(res.Stdout), "; \n"), nil
	case in == nil: // no proxy was requested, so ignore the failure; older agents lack this command
		return skipped, note, nil
	case res.ExitCode == fault.Usage:
		return false, "", tooold.Agent(op.inst.MachineID, "to store a proxy")
	}

	return false, "", steps.AgentdError(res)
}

// deliverCredential sends the secret to agentd on the standard input of SSH (R1).
func (op *installer) deliverCredential(ctx context.Context) (bool, string, error) {
	note, err := op.installSigners(ctx)
	if err != nil {
		return false, "", err
	}

	more, err := op.saveLoginEnvironment(ctx)
	if err != nil {
		return false, "", err
	}

	note = strings.Trim(note+"; "+more, "; ")
	if op.newCredential.Empty() {
		repaired, err := op.repairPlaneURLAndRoots(ctx)
		return repaired == "", strings.TrimSuffix(cmp.Or(repaired, "the machine has a working credential")+"; "+note, "; "), err
	}

	doc, err := json.Marshal(wire.Credential{Schema: wire.SchemaCredential, MachineID: op.inst.MachineID,
		Generation: op.admission.CredentialGeneration, Secret: op.newCredential.Reveal(),
		Plane: wire.PlaneEndpoint{URL: op.env.PlaneURL, RootsPEM: op.env.PlaneRootsPEM}, GateToken: op.admission.GateToken})
	if err != nil {
		return false, "", err
	}

	_, err = op.inst.RemoteShell.RunForOutput(ctx, false, hostshell.Script{
		Args:      []string{op.inst.Dirs.Data, op.activation.TargetVersion, fmt.Sprint(op.opts.MoveFromOtherPlane)},
		Stdin:     bytes.NewReader(doc),
		StdinSize: int64(len(doc)),
		Body:      `exec "$1/versions/$2/agentd" credential install --data "$1" --replace="$3"`,
	})

	clear(doc)
	if err != nil {
		return false, "", fmt.Errorf("cannot write the credential: %w", err)
	}

	op.inst.HasNewCredential = true
	return false, note, nil
}

// repairPlaneURLAndRoots gives an admitted machine the plane's URL and roots, if it cannot reach the plane with its own. It
// returns a note if the machine has changed them.
func (op *installer) repairPlaneURLAndRoots(ctx context.Context) (note string, err error) {
	doc, err := json.Marshal(wire.PlaneEndpoint{URL: op.env.PlaneURL, RootsPEM: op.env.PlaneRootsPEM})
	if err != nil {
		return "", err
	}

	res, err := op.inst.RemoteShell.RunScript(ctx, hostshell.Script{
		Args:      []string{op.inst.Dirs.Data, op.activation.TargetVersion},
		Stdin:     bytes.NewReader(doc),
		StdinSize: int64(len(doc)),
		Body:      `exec "$1/versions/$2/agentd" credential repoint --data "$1"`,
	})

	switch {
	case err != nil:
		return "", err
	case res.ExitCode == fault.Usage: // an older agent lacks this command
		return "", nil
	case res.ExitCode != 0:
		return "", steps.AgentdError(res)
	}

	return strings.TrimSpace(string(res.Stdout)), nil
}

// saveLoginEnvironment saves this SSH login's environment, umask and resource limits, so that orders run with the same
// settings. The agent works without these settings, so a failure on the machine produces a note instead of an
// error.
func (op *installer) saveLoginEnvironment(ctx context.Context) (note string, err error) {
	res, err := op.inst.RemoteShell.RunScript(ctx, hostshell.Script{
		Args: []string{op.inst.Dirs.Data, op.activation.TargetVersion},
		Body: `exec "$1/versions/$2/agentd" login --keep --process $$ --data "$1"`,
	})
	if err != nil || ssh.AgentdLoginError(res) == nil {
		return "", err
	}
	return "cannot save the environment variables of this SSH login, so orders will not get them: " + ssh.AgentdLoginError(res).Error(), nil
}

// withSecretStdin passes a secret to a script on standard input, so that it does not appear in the process
// list.
func withSecretStdin(s hostshell.Script, in []byte) hostshell.Script {
	if len(in) > 0 {
		s.Stdin, s.StdinSize = bytes.NewReader(in), int64(len(in))
	}
	return s
}
