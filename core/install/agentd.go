package install

import (
	"context"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/core/system/place"
	"fleet.example/fleet/core/workstation/operator"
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
	return e.agentdScript(ctx, l, open, `exec "$data/current/agentd" "$@" --data "$data"`, in, args)
}

// RemoveSignersScript removes signers from the agent in $data. Its arguments are the flag --number and the
// fingerprints. It works with an agent of any version: an older one lacks the flag, and leaves a limited key in its file,
// where the next update would find it.
const RemoveSignersScript = `number=$1; shift
"$data/current/agentd" help signers rm | grep -q -e --number || number=
"$data/current/agentd" signers rm $number "$@" --data "$data"
code=$?
file=$data/` + place.LimitedSignersFile + `
for key; do
  grep -qsF "` + signerfile.Marker + `$key " "$file" || continue
  (umask 077; grep -vF "` + signerfile.Marker + `$key " "$file" >"$file.$$"; [ $? -le 1 ]) && mv "$file.$$" "$file" && continue
  rm -f "$file.$$"; echo "cannot remove $key from $file" >&2; exit 1
done
exit $code`

// RemoveSigners runs RemoveSignersScript on a linked machine. "number" is the flag, with its value.
func (e *Env) RemoveSigners(ctx context.Context, l operator.Link, number string, fingerprints []string) error {
	_, err := e.agentdScript(ctx, l, openToChange, "set +e\n"+RemoveSignersScript, nil, append([]string{number}, fingerprints...))
	return err
}

// agentdScript runs a script that ends as agentd does. The script finds the data directory in $data.
func (e *Env) agentdScript(ctx context.Context, l operator.Link, open opener, body string, in []byte, args []string) ([]byte, error) {
	m := e.newLinked(l)
	disconnect, err := m.connect(ctx, open)
	if err != nil {
		return nil, err
	}
	defer disconnect()
	if _, err := m.match(ctx); err != nil {
		if refused(err) && !steps.HasCode(err, "stopped") || ctx.Err() != nil {
			return nil, err
		}
		if m.matchOnDisk(ctx) != nil {
			return nil, err
		}
	}
	res, err := m.inst.Remote.Script(ctx, withSecret(hostshell.Script{Args: append([]string{m.inst.Dirs.Data}, args...), Body: `
data=$1
shift
` + body}, in))
	switch {
	case err != nil:
		return nil, err
	case res.Exit == fault.Usage:
		return nil, fault.New(fault.Refused, "agent_too_old", "the agent of %s is too old for this command", l.Name).WithHint("fleet update %s", l.Machine)
	case res.Exit != 0:
		return nil, steps.AgentdError(res)
	}
	return res.Stdout, nil
}
