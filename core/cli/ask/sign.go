package ask

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/mux"
	"fleet.example/fleet/core/workstation/operator"
)

// signWithLoginKey configures the client to sign permission changes with the SSH key that the person logged in with.
// fleet-host creates the signatures.
func signWithLoginKey(c *command.Call, p *operator.Plane, client *planeclient.Client) {
	if operator.GlobalsOf(c).TokenFile != "" {
		return // an automation token may belong to somebody else, so do not sign with the login key
	}
	client.SignWith(func(ctx context.Context, nonce string, change wire.Change, touch bool) (string, error) {
		args := []string{"sign-change", "--json", "--plane", p.URL()}
		if touch {
			args = append(args, "--touch")
		}
		if touch || strings.HasPrefix(p.PublicKey(), "sk-") {
			c.Notef("touch your security key to sign this change")
		}
		var errOut bytes.Buffer
		args = append(args, "--", change.Method, change.Path, hex.EncodeToString(change.Body[:]), nonce)
		out, exit, err := RunHost(ctx, nil, &errOut, args...)
		if exit != 0 {
			err = hostError(exit, errOut.Bytes(), "not_signed", "cannot sign this change")
		}
		return strings.TrimSpace(out), err
	})
}

// RunHost runs fleet-host and returns its output and exit code. A non-zero exit code is not returned as an
// error.
func RunHost(ctx context.Context, in io.Reader, errOut io.Writer, args ...string) (out string, exit int, err error) {
	program, err := mux.Executable()
	if err != nil {
		return "", 0, err
	}
	var b bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdin = in
	cmd.Stdout = &b
	cmd.Stderr = errOut
	cmd.WaitDelay = 5 * time.Second
	if err := cmd.Run(); err != nil {
		var x *exec.ExitError
		if errors.As(err, &x) && ctx.Err() == nil {
			return "", x.ExitCode(), nil
		}
		return "", 0, fmt.Errorf("cannot run fleet-host: %w", err)
	}
	return b.String(), 0, nil
}

// hostError returns the error that fleet-host printed as JSON. If there is none, the error has the given code and text.
func hostError(exit int, printed []byte, code, text string) error {
	var doc wire.CLIError
	if json.Unmarshal(printed, &doc) != nil || doc.Schema != wire.SchemaError {
		return fault.New(fault.Failure, code, "%s: fleet-host ended with exit code %d", text, exit)
	}
	return &fault.Error{Code: doc.Error.Code, Exit: doc.Error.Exit, Msg: doc.Error.Message, Hint: doc.Error.Hint}
}

// KeyUsage is the help text of a flag that names a key to sign with.
const KeyUsage = "private key `FILE`, or the public half of a key that the ssh-agent holds"
