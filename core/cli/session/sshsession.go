package session

import (
	"cmp"
	"context"
	"maps"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/remote/reach"
)

// sessionEnv merges the variables from the SSH configuration and the command line into a new map. The command
// line takes precedence.
func sessionEnv(agent *reach.Agent, given map[string]string, hasTerminal bool) map[string]string {
	env := agent.SSHSessionOptions().Env
	if colors := agent.MachineCall.Getenv("COLORTERM"); hasTerminal && colors != "" {
		env["COLORTERM"] = cmp.Or(env["COLORTERM"], colors)
	}
	maps.Copy(env, given)
	return env
}

// sshAgentFlag is the value of -A.
type sshAgentFlag struct {
	forward bool
	set     bool // if the flag is set to false, it overrides the SSH configuration
}

func (f *sshAgentFlag) flag() command.Flag {
	const usage = "let the session use your ssh-agent while you are attached (default: ForwardAgent in the SSH configuration)"
	return command.Bool(&f.forward, "forward-agent", usage).Alias("A").TrackSet(&f.set)
}

// startForwarding forwards the person's ssh-agent to a session, if -A or the SSH configuration asks for it, and adds
// SSH_AUTH_SOCK to env. A missing ssh-agent is an error only with -A. The caller must call stop() when it leaves the
// session.
func (f sshAgentFlag) startForwarding(ctx context.Context, agent *reach.Agent, session string, env map[string]string) (stop func(), err error) {
	return agent.ForwardSSHAgent(ctx, reach.SSHAgentFlag{Forward: f.forward, Given: f.set}, session, env)
}
