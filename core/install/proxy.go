package install

import (
	"bytes"
	"context"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh"
)

// credentialAndProxy runs the "credential" step: it delivers the credential, and then configures the proxy.
// The order matters, because agentd tests the proxy by connecting to the plane, whose URL and trust roots
// arrive with the credential.
func (r *run) credentialAndProxy(ctx context.Context) (bool, string, error) {
	skipped, note, err := r.credential(ctx)
	if err != nil {
		return false, "", err
	}
	args, in := r.o.Proxy.Command()
	script := ssh.Script{Args: append([]string{r.dirs.Data, r.version}, args...), Body: `
data=$1 version=$2
shift 2
exec "$data/versions/$version/agentd" "$@" --data "$data"`}
	res, err := r.conn.Run(ctx, withSecret(script, in))
	switch {
	case err != nil:
		return false, "", err
	case res.Exit == 0:
		return skipped && in == nil, strings.Trim(note+"; "+string(res.Stdout), "; \n"), nil
	case in == nil: // no proxy was requested, so ignore the failure; older agents lack this command
		return skipped, note, nil
	case res.Exit == fault.Usage:
		return false, "", fault.New(fault.Refused, "agent_too_old", "the agent of %s is too old to store a proxy", r.o.Host).
			WithHint("fleet update %s", r.admitted.Machine)
	}
	return false, "", agentdError(res)
}

// withSecret passes a secret to a script on standard input, so that it does not appear in the process
// list.
func withSecret(s ssh.Script, in []byte) ssh.Script {
	if len(in) > 0 {
		s.Stdin, s.StdinSize = bytes.NewReader(in), int64(len(in))
	}
	return s
}
