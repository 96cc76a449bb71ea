package ssh

import (
	"context"
	"errors"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/hostshell"
)

// MintLoginEnvToken returns an API token. Sessions started with it inherit the environment, umask and resource
// limits of this SSH login. The token is empty if agentd is too old to support this, and at a relay.
func (a *AgentdDialer) MintLoginEnvToken(ctx context.Context) (secret.Text, error) {
	if a.conn.IsRelay() {
		return secret.Text{}, nil
	}
	if token := a.conn.requestGatewayLoginToken(ctx); !token.Empty() {
		return token, nil
	}

	args := []string{a.dirs.Data, a.dirs.Runtime}
	if a.ClaimedPerson != "" {
		args = append(args, a.ClaimedPerson)
	}

	r, err := a.conn.runInCommandLine(ctx, hostshell.Script{Args: args, Timeout: agentdDialTimeout, MaxStdout: 256,
		Body: `[ -x "$1/current/agentd" ] || exit 2; export ` + wire.ClaimedPersonEnvVar +
			`="$3"; exec "$1/current/agentd" login --process $$ --data "$1" --runtime "$2"`})
	if err != nil {
		return secret.Text{}, err
	}
	if r.ExitCode != 0 {
		return secret.Text{}, AgentdLoginError(r)
	}

	words := strings.Fields(string(r.Stdout))
	if len(words) != 1 || !strings.HasPrefix(words[0], "fa_") {
		return secret.Text{}, errors.New("agentd login printed no token")
	}

	return secret.FromString(words[0]), nil
}

// requestGatewayLoginToken asks the gateway for the token, which saves a shell and a start of agentd. The token is empty without a
// gateway and after any failure. `agentd login` then waits for an agent that restarts, or names the cause.
func (c *Conn) requestGatewayLoginToken(ctx context.Context) secret.Text {
	gateway := c.sudo.gatewayClient.Load()
	if gateway == nil {
		return secret.Text{}
	}
	defer c.closeIfCancelHangs(ctx)()
	granted, token, err := gateway.SendRequest(wire.GatewayLogin, true, nil)
	if err != nil || !granted {
		return secret.Text{}
	}
	return secret.FromString(string(token))
}

// AgentdLoginError interprets the result of running `agentd login`. It returns nil if the command succeeded, or if
// agentd is too old to have it.
func AgentdLoginError(r *hostshell.Result) error {
	switch {
	// A crash of the Go runtime has the same exit code as a usage error (2), so check standard error too.
	case r.ExitCode == fault.Usage && strings.Contains(r.StderrTail, "runtime."):
		return errors.New("agentd login crashed, probably because the login's memory or process limits are too low")
	case r.ExitCode == 0, r.ExitCode == fault.Usage:
		return nil
	}
	return r.Err()
}
