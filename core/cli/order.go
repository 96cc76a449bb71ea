package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/textfile"
	"fleet.example/fleet/core/wire"
)

const groupOrders = "Work for offline or unreachable machines"

// OrderSpec tells package fanout how fleet order submit selects machines.
var OrderSpec = fanout.Spec{Does: "submit the order", Cheap: true}

func orderCommand(reach Reach) *command.Command {
	return &command.Command{Name: "order", Group: groupOrders, Summary: "leave commands for machines that are offline or that SSH does not reach",
		Help: `An order is a command that waits at the plane until its machine fetches it. Only the
machine can read it. It runs the command only if one of its signers signed the order (fleet
help signers).

ORDER is the ID of an order, or MACHINE/ID if several machines have an order with this ID.

An order waits, is claimed by the machine, and then runs until it is done. It can also end
as refused, with a code that says why the machine does not run it, as cancelled, or as
expired. An interrupted order was started, but its result is not known.`,
		Sub: []*command.Command{
			orderSubmitCommand(), orderListCommand(),
			{Name: "show", Args: "ORDER", Summary: "show one order", Min: 1, Max: 1, Flags: command.JSONFlags(false), Run: orderShow(reach),
				Help: "The plane does not know the command of an order. The computer on which the order was submitted keeps the command for 30 days. " +
					"Another computer can read the command from the machine over SSH if it has a link to the machine. The machine keeps up to 8 KiB of the command until it removes the order's output."},
			orderWaitCommand(),
			{Name: "cancel", Args: "ORDER", Summary: "cancel an order that waits", Min: 1, Max: 1, Flags: command.JSONFlags(false), Run: orderCancel,
				Help: "An order that the machine has already claimed cannot be cancelled. To end its command, use fleet kill."},
			orderOutputCommand(reach),
		}}
}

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
			workspaceFlag(), dirFlag(),
			command.Strings(nil, "env", "set the environment variable `K=V`; may be given more than once").KeepSpace(),
			command.Strings(nil, "env-file", envFileUsage).KeepSpace(),
			command.Bool(nil, "i", "put standard input into the order"),
			command.Duration(nil, "timeout", 0, "end the command after it has run for `D`"),
			command.Duration(nil, "expires", 0, "drop the order if the machine has not fetched it within `D` (default: 7d, at most 30d)"),
			command.String(nil, "sign-key", "", keyUsage+" (default: your login key)"),
			command.Bool(nil, "wait", "wait until the command has ended"),
		), OrderSpec.Flags()...)}
}

// usualExpiry is the default value for --expires.
const usualExpiry = 7 * 24 * time.Hour

const orderIDForm = "it must have 1 to 64 characters of A-Z a-z 0-9 . _ - and begin with a letter or digit"

// OrderOf builds an order from the flags of fleet order submit. The caller must fill in the machine-specific
// fields, and the ID if --id is not given.
func OrderOf(c *command.Call, now time.Time) (*wire.Order, error) {
	for _, name := range []string{"id", "replaces"} {
		if v := c.String(name); c.IsSet(name) && !wire.IsOrderID(v) {
			return nil, fault.Usagef("--%s %q: %s", name, v, orderIDForm)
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
	if err := checkPlace(c); err != nil {
		return nil, err
	}
	req, err := execRequest(c)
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

// onOrder finds the order that the first argument names, and calls f() with it.
func onOrder(ctx context.Context, c *command.Call, f func(*operator.Plane, *planeclient.Client, wire.OrderRecord) error) error {
	p, client, err := operator.Connect(c)
	if err != nil {
		return err
	}
	defer client.Close()
	o, err := findOrder(ctx, p, client, c.Arg(0))
	if err != nil {
		return err
	}
	o.Argv = p.Submitted(o.Machine, o.ID)
	return f(p, client, o)
}

// findOrder looks up an order that is given as ID or MACHINE/ID.
func findOrder(ctx context.Context, p *operator.Plane, client *planeclient.Client, word string) (wire.OrderRecord, error) {
	var none wire.OrderRecord
	machine, id, named := strings.Cut(word, "/")
	if !named {
		id = machine
	}
	if !wire.IsOrderID(id) {
		return none, fault.Usagef("%q is not the ID of an order: %s", id, orderIDForm)
	}
	if named {
		machine, err := orderMachine(ctx, p, client, machine)
		if err != nil {
			return none, err
		}
		return client.Order(ctx, machine, id)
	}
	all, err := client.Orders(ctx, wire.OrderFilter{ID: id})
	switch {
	case err != nil:
		return none, err
	case len(all) == 0:
		return none, fault.New(fault.NotFound, wire.CodeNotFound, "no order %q", id).WithHint("fleet order ls lists the orders")
	case len(all) > 1:
		names := make([]string, len(all))
		for i, o := range all {
			names[i] = orderName(o)
		}
		return none, fault.New(fault.Usage, "ambiguous", "%d machines have an order %q: %s", len(all), id, strings.Join(names, ", ")).
			WithHint("name the machine too, for example %s", names[0])
	}
	return all[0], nil
}

// orderMachine resolves a MACHINE argument to an ID. If the argument is already an ID, it skips the lookup,
// which would fail for a deleted machine.
func orderMachine(ctx context.Context, p *operator.Plane, client *planeclient.Client, word string) (string, error) {
	if wire.IsMachineID(word) {
		return word, nil
	}
	m, err := MachineForOrders(ctx, p, client, word)
	return m.ID, err
}

// MachineForOrders resolves a MACHINE argument at the plane. A token that has only the scope "order" cannot look up
// machines. With such a token, the argument must be an exact name or ID that this computer knows.
func MachineForOrders(ctx context.Context, p *operator.Plane, client *planeclient.Client, word string) (fanout.Machine, error) {
	l, addressed, local := p.FindAddressed(word)
	// If this computer knows the name, require an exact match, so that the plane cannot treat the name as a prefix of
	// another machine's name (R37).
	m, err := fanout.AtPlane(ctx, client, word, addressed || local != nil)
	if err == nil || fault.Of(err).Code != wire.CodeForbidden {
		return fanout.Machine{ID: m.ID, Name: m.Name}, err
	}
	if !addressed && local == nil {
		var links []operator.Link
		if links, local = p.Links(); local == nil {
			l, addressed, local = operator.FindLink(links, word, true)
		}
	}
	if !addressed && local == nil {
		local = fault.Of(err).WithHint("a token needs --scope read to look up machines; without that scope, use the exact name of a machine that is linked or was recorded with fleet host audience")
	}
	return fanout.Machine{ID: l.Machine, Name: l.Name}, local
}

// orderName returns MACHINE/ID.
func orderName(o wire.OrderRecord) string { return shown(o.MachineName, o.Machine) + "/" + o.ID }

func orderShow(reach Reach) func(context.Context, *command.Call) error {
	return func(ctx context.Context, c *command.Call) error {
		return onOrder(ctx, c, func(_ *operator.Plane, _ *planeclient.Client, o wire.OrderRecord) error {
			if len(o.Argv) == 0 && o.StartedAt != nil {
				if err := askForCommand(ctx, c, reach, &o); ctx.Err() != nil {
					return ctx.Err()
				} else if err != nil {
					c.Notef("cannot ask the machine for the command of the order: %s", err)
				}
			}
			return printOrder(c, o)
		})
	}
}

// askForCommand asks the machine over SSH which command a started order runs, and stores the answer in o. The timeout
// is short, because the machine may be offline.
func askForCommand(ctx context.Context, c *command.Call, reach Reach, o *wire.OrderRecord) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	m, err := reach.Find(ctx, c, o.Machine)
	if err != nil || m.Link == nil {
		return nil // the machine was deleted, or has no SSH link
	}
	return opened(ctx, fanout.Alone(c, m), reach, func(_ *fanout.One, _ Target, a *agentclient.Client) error {
		list, err := a.Sessions(ctx)
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(list.Sessions, func(s wire.Session) bool { return s.Order == o.ID }); i >= 0 {
			o.ArgvCut = list.Sessions[i].ArgvCut
			for _, word := range list.Sessions[i].Argv {
				o.Argv = append(o.Argv, wire.Exact(word))
			}
		}
		return nil
	})
}

func orderCancel(ctx context.Context, c *command.Call) error {
	return onOrder(ctx, c, func(_ *operator.Plane, client *planeclient.Client, o wire.OrderRecord) error {
		if o.State == wire.OrderRunning {
			return fault.New(fault.Refused, wire.CodeConflict, "cannot cancel the order %s, because it is already running", orderName(o)).
				WithHint("fleet sessions %s shows its session, and fleet kill ends it", command.Quote(shown(o.MachineName, o.Machine)))
		}
		argv := o.Argv
		o, err := client.CancelOrder(ctx, o.Machine, o.ID)
		if err != nil {
			return err
		}
		o.Argv = argv
		if c.WantsJSON() {
			return printOrder(c, o)
		}
		_, err = c.Stdout.Printf("%s  %s\n", orderName(o), o.State)
		return err
	})
}

func printOrder(c *command.Call, o wire.OrderRecord) error {
	if c.WantsJSON() {
		o.Schema = wire.SchemaOrder
		return c.Print(o)
	}
	w, flush := c.Stdout.Buffered()
	row := func(k, format string, args ...any) { w.Printf("%-10s %s\n", k+":", fmt.Sprintf(format, args...)) }
	row("id", "%s", o.ID)
	row("machine", "%s", strings.TrimSpace(o.MachineName+"  "+o.Machine))
	row("state", "%s", orderState(o))
	if o.Exit != nil {
		row("exit", "%d", *o.Exit)
	}
	switch {
	case o.ArgvCut:
		row("command", "%s…", commandLine(o.Argv))
	case len(o.Argv) > 0:
		row("command", "%s", commandLine(o.Argv))
	}
	row("submitted", "%s by %s", o.SubmittedAt, o.Submitter)
	for _, t := range []struct {
		name string
		at   *wire.Time
	}{{"claimed", o.ClaimedAt}, {"started", o.StartedAt}, {"ended", o.EndedAt}} {
		if t.at != nil {
			row(t.name, "%s", t.at)
		}
	}
	if o.State == wire.OrderWaiting {
		row("expires", "%s", o.ExpiresAt)
	}
	if o.Alone {
		row("alone", "nothing else runs at the same time")
	}
	row("size", "%d bytes", o.SizeBytes)
	return flush()
}

// orderState describes an order's state, including what the order is waiting for or why it ended.
func orderState(o wire.OrderRecord) string {
	var why []string
	switch {
	case o.Silent:
		return o.State + ", machine silent"
	case o.State == wire.OrderWaiting:
		why = o.WaitsFor
	case o.Code != "":
		why = []string{o.Code}
	}
	if len(why) == 0 {
		return o.State
	}
	return o.State + " (" + strings.Join(why, ", ") + ")"
}

// commandLine joins argv into a shell-quoted command line.
func commandLine(argv []wire.Exact) string {
	words := make([]string, len(argv))
	for i, a := range argv {
		words[i] = string(a)
	}
	return command.Quote(words...)
}
