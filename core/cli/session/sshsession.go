package session

import (
	"context"
	"errors"
	"maps"
	"net"
	"time"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/workstation/reach"
)

// sessionEnv merges the variables from the SSH configuration and the command line into a new map. The command
// line takes precedence.
func sessionEnv(agent *reach.Agent, given map[string]string) map[string]string {
	env := agent.SSHSession().Env
	maps.Copy(env, given)
	return env
}

// sshAgentFlag is the value of -A.
type sshAgentFlag struct {
	forward bool
	set     bool // if the flag is set to false, it overrides the SSH configuration
}

func (f *sshAgentFlag) flag() command.Flag {
	const usage = "let the session use your ssh-agent while you are attached (default: ForwardAgent of the SSH configuration)"
	return command.Bool(&f.forward, "forward-agent", usage).Alias("A").SetAnywhere(&f.set)
}

// lend forwards the person's ssh-agent to a session, if -A or the SSH configuration asks for it, and adds
// SSH_AUTH_SOCK to env. A missing ssh-agent is an error only with -A. The caller must call stop() when it leaves the
// session.
func (f sshAgentFlag) lend(ctx context.Context, agent *reach.Agent, session string, env map[string]string) (stop func(), err error) {
	configured := agent.SSHSession()
	switch {
	case f.forward && configured.Agent == "":
		return nil, fault.Usagef("-A needs an ssh-agent, but neither SSH_AUTH_SOCK nor IdentityAgent specifies one").WithHint(`eval "$(ssh-agent)" && ssh-add`)
	case !f.forward && (!configured.Forward || configured.Agent == "" || f.set):
		return func() {}, nil
	}
	// Check that the local socket works. Otherwise a stale SSH_AUTH_SOCK, common in old tmux windows, would
	// displace a working ssh-agent that another client forwards to this session.
	localSocket := agent.One.File(configured.Agent)
	probe, err := net.DialTimeout("unix", localSocket, time.Second)
	switch {
	case err != nil && f.forward:
		return nil, fault.Usagef("-A needs an ssh-agent: %s", err)
	case err != nil:
		return func() {}, nil
	}
	probe.Close()
	remoteSocket, stop, err := agent.LendSSHAgent(ctx, session, localSocket)
	if errors.Is(err, agentclient.ErrNoForwarding) {
		if !f.forward {
			return func() {}, nil
		}
		return nil, tooold.Agent(agent.Target.Name(), "to forward an ssh-agent")
	}
	if _, given := env["SSH_AUTH_SOCK"]; !given {
		env["SSH_AUTH_SOCK"] = remoteSocket
	}
	return stop, err
}
