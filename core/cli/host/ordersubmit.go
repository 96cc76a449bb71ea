package host

import (
	"bytes"
	"fmt"
	"io"
	"path"
	"slices"
	"time"

	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/cli/ordercmd"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/textfile"
	"fleet.example/fleet/core/wire"
)

// OrderSpec tells package fanout how fleet order submit selects machines.
var OrderSpec = fanout.Spec{Does: "submit the order", Cheap: true}

func orderSubmitCommand() *command.Command {
	return &command.Command{Name: "submit", Args: "MACHINE|SELECTOR -- CMD…", Summary: "leave a command for a machine",
		Help: `fleet signs the order with the SSH key of your login, or with --sign-key, and encrypts it for
the machine. It prints the ID of the order. A selector submits one order for each machine.

The machine starts CMD without a shell, in the environment of a session. With -i, the order
contains standard input, up to 256 KiB. To run a script:

  fleet order submit laptop -i -- sh -s < backup.sh

--expires is the time by which the machine must have fetched the order. --timeout limits how
long the command runs: it gets SIGTERM, and SIGKILL ten seconds later.

With --id, you can repeat the command safely: a machine has only one order with this ID. If
you submit it again with another command, the plane refuses it.

With --replaces, an order cancels the waiting orders with the same KEY. A nightly job
therefore runs once after the machine was off for a week. With --alone, an order waits until
nothing else runs on the machine. Until it ends, nothing else can start there.

With --wait, fleet waits until the command has ended. The exit code is then that of the
command, or 255 if it did not run or fleet itself failed.`,
		Max: 1, Rest: command.RestRequired, Instead: fanout.Selectors(),
		Flags: append(append(command.JSONFlags(true),
			command.String(nil, "id", "", "`ID` of the order (default: a random one)"),
			command.String(nil, "replaces", "", "cancel the waiting orders that were submitted with the same --replaces `KEY`"),
			command.Bool(nil, "alone", "run only while nothing else runs on the machine"),
			reach.WorkspaceFlag(), reach.DirFlag(),
			command.Strings(nil, "env", "set the environment variable `K=V`; may be given more than once").KeepSpace(),
			command.Strings(nil, "env-file", reach.EnvFileUsage).KeepSpace(),
			command.Bool(nil, "i", "put standard input into the order"),
			command.Duration(nil, "timeout", 0, "end the command after it has run for `D`"),
			command.Duration(nil, "expires", 0, "drop the order if the machine has not fetched it within `D` (default: 7d, at most 30d)"),
			command.String(nil, "sign-key", "", ask.KeyUsage+" (default: your login key)"),
			command.Bool(nil, "wait", "wait until the command has ended"),
		), OrderSpec.Flags()...)}
}

// usualExpiry is the default value for --expires.
const usualExpiry = 7 * 24 * time.Hour

// OrderOf builds an order from the flags of fleet order submit. The caller must fill in the machine-specific
// fields, and the ID if --id is not given.
func OrderOf(c *command.Call, now time.Time) (*wire.Order, error) {
	for _, name := range []string{"id", "replaces"} {
		if v := c.String(name); c.IsSet(name) && !wire.IsOrderID(v) {
			return nil, fault.Usagef("--%s %q: %s", name, v, ordercmd.OrderIDForm)
		}
	}
	expires := usualExpiry
	if c.IsSet("expires") {
		expires = c.Span("expires")
	}
	if expires <= 0 || expires > wire.MaxOrderLife {
		return nil, fault.Usagef("--expires must be more than 0 and at most %dd", int(wire.MaxOrderLife/(24*time.Hour)))
	}
	if c.IsSet("timeout") && c.Span("timeout") < time.Second {
		return nil, fault.Usagef("--timeout must be at least 1s")
	}
	if err := reach.CheckPlace(c); err != nil {
		return nil, err
	}
	req, err := reach.ExecRequest(c)
	if err != nil {
		return nil, err
	}
	now = now.UTC().Truncate(time.Millisecond) // signed orders store times with millisecond precision
	o := &wire.Order{Schema: wire.SchemaOrderText, ID: c.String("id"), Workspace: req.Workspace, Dir: req.Dir, Replaces: c.String("replaces"), Alone: c.Bool("alone"),
		TimeoutS: int64((c.Span("timeout") + time.Second - 1) / time.Second), SignedAt: wire.HashedTime{Time: now}, ExpiresAt: wire.HashedTime{Time: now.Add(expires)}}
	for _, a := range req.Argv {
		o.Argv = append(o.Argv, wire.Exact(a))
	}
	if len(req.Env) > 0 {
		o.Env = make(map[string]wire.Exact, len(req.Env))
		for k, v := range req.Env {
			o.Env[k] = wire.Exact(v)
		}
	}
	if req.Stdin {
		if o.Input, err = io.ReadAll(io.LimitReader(c.Input(), wire.MaxOrderInput+1)); err != nil {
			return nil, fmt.Errorf("cannot read standard input: %w", err)
		}
		if len(o.Input) > wire.MaxOrderInput {
			return nil, fault.Usagef("standard input is longer than %d KiB, the limit for an order", wire.MaxOrderInput>>10)
		}
		if isForeignScript(req.Argv, o.Input) {
			c.Notef("fleet: the script has CR line ends or a byte order mark, which the shell reads as part of the commands\nhint: convert the script with dos2unix")
		}
	}
	return o, nil
}

// isForeignScript reports whether "input" is a shell script in Windows format. That is the case if argv starts
// a shell and the first input line has a byte order mark or ends in CRLF.
func isForeignScript(argv []string, input []byte) bool {
	first := input[:bytes.IndexByte(input, '\n')+1]
	return slices.Contains([]string{"sh", "bash", "dash", "ash", "ksh", "zsh"}, path.Base(argv[0])) &&
		!slices.Contains(argv, "-c") && !bytes.Equal(first, textfile.Decode(first))
}
