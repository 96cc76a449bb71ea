package install

import (
	"context"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/ssh"
)

// Agentd runs an agentd command on a linked machine over SSH, and returns its output. `in` is the standard
// input, and may contain secrets. The caller must validate the arguments first, because any usage error is
// taken to mean that agentd is too old for the command.
func (e *Env) Agentd(ctx context.Context, l operator.Link, in []byte, args ...string) ([]byte, error) {
	open := openToChange
	// The subcommands ls and show only read.
	if len(args) > 1 && (args[1] == "ls" || args[1] == "show") {
		open = openToRead
	}
	m := e.newLinked(l)
	disconnect, err := m.connect(ctx, open)
	if err != nil {
		return nil, err
	}
	defer disconnect()
	if _, err := m.match(ctx); err != nil {
		if refused(err) && !hasCode(err, "stopped") || ctx.Err() != nil {
			return nil, err
		}
		if m.matchOnDisk(ctx) != nil {
			return nil, err
		}
	}
	res, err := m.inst.remote.Script(ctx, withSecret(ssh.Script{Args: append([]string{m.inst.dirs.Data}, args...), Body: `
data=$1
shift
exec "$data/current/agentd" "$@" --data "$data"`}, in))
	switch {
	case err != nil:
		return nil, err
	case res.Exit == fault.Usage:
		return nil, fault.New(fault.Refused, "agent_too_old", "the agent of %s is too old for this command", l.Name).WithHint("fleet update %s", l.Machine)
	case res.Exit != 0:
		return nil, agentdError(res)
	}
	return res.Stdout, nil
}
