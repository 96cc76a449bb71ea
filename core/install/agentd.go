package install

import (
	"context"
	"encoding/json"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/wire"
)

// Agentd runs an agentd command on a linked machine over SSH, and returns its output. `in` is the standard
// input, and may contain secrets. The caller must validate the arguments first, because any usage error is
// taken to mean that agentd is too old for the command.
func (e *Env) Agentd(ctx context.Context, l operator.Link, in []byte, args ...string) ([]byte, error) {
	_, flags, err := newDoc(l)
	if err != nil {
		return nil, err
	}
	// The subcommands ls and show only read, so they skip the lock and work even on a full disk.
	reads := len(args) > 1 && (args[1] == "ls" || args[1] == "show")
	r := &run{Env: e, o: Options{Host: l.Host, SSH: flags, Manager: "auto"}, doc: &wire.Install{}, link: l, reads: reads}
	if err := r.existing(ctx); err != nil {
		return nil, err
	}
	defer r.close()
	if err := r.requireMatch(ctx, l.Machine); err != nil {
		if wrong := refused(err) && fault.Of(err).Code != "stopped"; wrong || ctx.Err() != nil || r.requireMatchOnDisk(ctx, l.Machine) != nil {
			return nil, err
		}
	}
	res, err := r.conn.Run(ctx, withSecret(ssh.Script{Args: append([]string{r.dirs.Data}, args...), Body: `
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

// agentdError converts a failed agentd run to an error. It keeps the message and exit code, and drops the
// hint.
func agentdError(res *ssh.Result) error {
	text, _, _ := strings.Cut(strings.TrimSpace(res.Stderr), "\nhint: ")
	if text = text[strings.LastIndexByte(text, '\n')+1:]; text == "" {
		return res.Err()
	}
	var doc wire.Error
	if json.Unmarshal([]byte(text), &doc) == nil && doc.Error.Message != "" { // with --json, agentd prints its error as JSON
		text = doc.Error.Message
	}
	return fault.New(res.Exit, fault.CodeFailure, "%s", strings.TrimPrefix(text, "agentd: "))
}
