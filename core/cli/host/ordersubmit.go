package host

import (
	"bytes"
	"cmp"
	"context"
	"errors"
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

type orderSubmitOptions struct {
	id, replaces           string
	idSet, replacesSet     bool
	alone                  bool
	place                  reach.Place
	variables              reach.Variables
	input                  bool
	timeout, expires       time.Duration
	timeoutSet, expiresSet bool
	signKey                string
	wait                   bool
}

var orderSubmitSpec = fanout.Spec{Does: "submit the order", Cheap: true}

func orderSubmitCommand(b Build) *command.Command {
	opts := new(orderSubmitOptions)
	return &command.Command{
		Name:    "submit",
		Args:    "MACHINE|SELECTOR -- CMD…",
		Summary: "leave a command for a machine",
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
		Max:     1,
		Rest:    command.RestRequired,
		Instead: fanout.Selectors(),
		Flags: slices.Concat(
			command.JSONFlags(true),
			command.Flags{
				command.String(&opts.id, "id", "", "`ID` of the order (default: a random one)").WasSet(&opts.idSet),
				command.String(&opts.replaces, "replaces", "", "cancel the waiting orders that were submitted with the same --replaces `KEY`").WasSet(&opts.replacesSet),
				command.Bool(&opts.alone, "alone", "run only while nothing else runs on the machine"),
			},
			opts.place.Flags(),
			opts.variables.Flags(),
			command.Flags{
				command.Bool(&opts.input, "i", "put standard input into the order"),
				command.Duration(&opts.timeout, "timeout", 0, "end the command after it has run for `D`").WasSet(&opts.timeoutSet),
				command.Duration(&opts.expires, "expires", 0, "drop the order if the machine has not fetched it within `D` (default: 7d, at most 30d)").WasSet(&opts.expiresSet),
				command.String(&opts.signKey, "sign-key", "", ask.KeyUsage+" (default: your login key)"),
				command.Bool(&opts.wait, "wait", "wait until the command has ended"),
			},
			orderSubmitSpec.Flags(),
		),
		Run: withEnv(b, opts.run),
	}
}

func (opts *orderSubmitOptions) run(ctx context.Context, e *env, c *command.Call) error {
	err := opts.submit(ctx, e, c)
	if f := fault.Of(err); err != nil && opts.wait && !errors.As(err, new(*command.Exit)) && f.Exit != fault.Usage && f.Exit != fault.Interrupted {
		f.Exit = fault.ExecFailure // distinguishes fleet's own errors from the exit code of the order's command
		return f
	}
	return err
}

func (opts *orderSubmitOptions) submit(ctx context.Context, e *env, c *command.Call) error {
	spec := orderSubmitSpec
	if opts.wait {
		spec.FailureExit = fault.ExecFailure
	}
	sel, err := spec.Parse(c)
	if err != nil {
		return err
	}
	if err := opts.check(); err != nil {
		return err
	}
	template, err := opts.order(c, time.Now())
	if err != nil {
		return err
	}
	p, client, err := e.plane()
	if err != nil {
		return err
	}
	defer client.Close()
	s := &submitter{
		plane:    p,
		client:   client,
		order:    template,
		key:      orderKey{env: e, plane: p, file: opts.signKey},
		slots:    make(chan struct{}, submitAtOnce),
		wait:     opts.wait,
		many:     sel.Many(),
		identity: reach.Identities(),
	}
	defer s.key.close()
	machines, err := sel.Machines(ctx, c, s.find)
	if err != nil {
		return err
	}
	if err := p.SweepSubmitted(time.Now()); err != nil {
		e.notef("cannot remove the saved commands of old orders: %v", err)
	}
	s.count = len(machines)
	return sel.Each(ctx, c, machines, s.one, nil)
}

func (opts *orderSubmitOptions) check() error {
	switch {
	case opts.idSet && !wire.IsOrderID(opts.id):
		return fault.Usagef("--id %q: %s", opts.id, ordercmd.IDForm)
	case opts.replacesSet && !wire.IsOrderID(opts.replaces):
		return fault.Usagef("--replaces %q: %s", opts.replaces, ordercmd.IDForm)
	case opts.expiresSet && (opts.expires <= 0 || opts.expires > wire.MaxOrderLife):
		return fault.Usagef("--expires must be more than 0 and at most %dd", int(wire.MaxOrderLife/(24*time.Hour)))
	case opts.timeoutSet && opts.timeout < time.Second:
		return fault.Usagef("--timeout must be at least 1s")
	}
	return opts.place.Check()
}

// usualExpiry is the default value for --expires.
const usualExpiry = 7 * 24 * time.Hour

// order builds the order that each machine gets. The caller fills in the fields that depend on the machine, and the ID
// if --id is not given.
func (opts *orderSubmitOptions) order(c *command.Call, now time.Time) (*wire.Order, error) {
	variables, err := opts.variables.Read(c, opts.input)
	if err != nil {
		return nil, err
	}
	now = now.UTC().Truncate(time.Millisecond) // signed orders store times with millisecond precision
	o := &wire.Order{
		Schema:    wire.SchemaOrderText,
		ID:        opts.id,
		Workspace: opts.place.Workspace,
		Dir:       opts.place.Dir,
		Replaces:  opts.replaces,
		Alone:     opts.alone,
		TimeoutS:  int64((opts.timeout + time.Second - 1) / time.Second),
		SignedAt:  wire.HashedTime{Time: now},
		ExpiresAt: wire.HashedTime{Time: now.Add(cmp.Or(opts.expires, usualExpiry))},
	}
	for _, word := range c.Rest {
		o.Argv = append(o.Argv, wire.Exact(word))
	}
	if len(variables) > 0 {
		o.Env = make(map[string]wire.Exact, len(variables))
		for k, v := range variables {
			o.Env[k] = wire.Exact(v)
		}
	}
	if opts.input {
		o.Input, err = readOrderInput(c)
	}
	return o, err
}

func readOrderInput(c *command.Call) ([]byte, error) {
	input, err := io.ReadAll(io.LimitReader(c.Input(), wire.MaxOrderInput+1))
	if err != nil {
		return nil, fmt.Errorf("cannot read standard input: %w", err)
	}
	if len(input) > wire.MaxOrderInput {
		return nil, fault.Usagef("standard input is longer than %d KiB, the limit for an order", wire.MaxOrderInput>>10)
	}
	if isForeignScript(c.Rest, input) {
		c.Notef("fleet: the script has CR line ends or a byte order mark, which the shell reads as part of the commands\nhint: convert the script with dos2unix")
	}
	return input, nil
}

// isForeignScript reports whether "input" is a shell script in Windows format. That is the case if argv starts
// a shell and the first input line has a byte order mark or ends in CRLF.
func isForeignScript(argv []string, input []byte) bool {
	first := input[:bytes.IndexByte(input, '\n')+1]
	return slices.Contains([]string{"sh", "bash", "dash", "ash", "ksh", "zsh"}, path.Base(argv[0])) &&
		!slices.Contains(argv, "-c") && !bytes.Equal(first, textfile.Decode(first))
}
