package agentcmd

import (
	"context"
	"errors"
	"maps"
	"net"
	"time"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
)

func forwardAgentFlag() command.Flag {
	return command.Bool(nil, "forward-agent", "let the session use your ssh-agent while you are attached (default: ForwardAgent of the SSH configuration)").Alias("A")
}

// sessionEnv merges the variables from the SSH configuration and the command line into a new map. The command
// line takes precedence.
func sessionEnv(t reach.Target, given map[string]string) map[string]string {
	env := reach.SshOptions(t).Env
	maps.Copy(env, given)
	return env
}

// forwardAgent forwards the person's ssh-agent to a session, if -A or the SSH configuration asks for it, and
// adds SSH_AUTH_SOCK to env. A missing ssh-agent is an error only with -A. The caller must call stop() when it
// leaves the session.
func forwardAgent(ctx context.Context, c *command.Call, t reach.Target, a *agentclient.Client, session string, env map[string]string) (stop func(), err error) {
	options, asked := reach.SshOptions(t), c.Bool("forward-agent")
	switch {
	case asked && options.Agent == "":
		return nil, fault.Usagef("-A needs an ssh-agent, but neither SSH_AUTH_SOCK nor IdentityAgent specifies one").WithHint(`eval "$(ssh-agent)" && ssh-add`)
	case !asked && (!options.Forward || options.Agent == "" || c.IsSet("forward-agent")):
		return func() {}, nil
	}
	// Check that the local socket works. Otherwise a stale SSH_AUTH_SOCK, common in old tmux windows, would
	// displace a working ssh-agent that another client forwards to this session.
	probe, err := net.DialTimeout("unix", c.File(options.Agent), time.Second)
	switch {
	case err != nil && asked:
		return nil, fault.Usagef("-A needs an ssh-agent: %s", err)
	case err != nil:
		return func() {}, nil
	}
	probe.Close()
	remote, stop, err := a.LendSSHAgent(ctx, session, c.File(options.Agent))
	if errors.Is(err, agentclient.ErrNoForwarding) {
		if !asked {
			return func() {}, nil
		}
		return nil, fault.New(fault.Refused, "agent_too_old", "%w", err).WithHint("fleet update %s", command.Quote(t.Name()))
	}
	if _, given := env["SSH_AUTH_SOCK"]; !given {
		env["SSH_AUTH_SOCK"] = remote
	}
	return stop, err
}
