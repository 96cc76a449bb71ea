package ordercmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/wire"
)

func Command(via reach.Reach) *command.Command {
	return &command.Command{Name: "order", Summary: "leave commands for machines that are offline or that SSH does not reach",
		Help: `An order is a command that waits at the plane until its machine fetches it. Only the
machine can read it. It runs the command only if one of its signers signed the order (fleet
help signers).

ORDER is the ID of an order, or MACHINE/ID if several machines have an order with this ID.

An order waits, is claimed by the machine, and then runs until it is done. It can also end
as refused, with a code that says why the machine does not run it, as cancelled, or as
expired. An interrupted order was started, but its result is not known.`,
		Sub: []*command.Command{
			orderListCommand(),
			{Name: "show", Args: "ORDER", Summary: "show one order", Min: 1, Max: 1, Flags: command.JSONFlags(false), Run: orderShow(via),
				Help: "The plane does not know the command of an order. The computer on which the order was submitted keeps the command for 30 days. " +
					"Another computer can read the command from the machine over SSH if it has a link to the machine. The machine keeps up to 8 KiB of the command until it removes the order's output."},
			orderWaitCommand(),
			{Name: "cancel", Args: "ORDER", Summary: "cancel an order that waits", Min: 1, Max: 1, Flags: command.JSONFlags(false), Run: orderCancel,
				Help: "An order that the machine has already claimed cannot be cancelled. To end its command, use fleet kill."},
			orderOutputCommand(via),
		}}
}

const IDForm = "it must have 1 to 64 characters of A-Z a-z 0-9 . _ - and begin with a letter or digit"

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
		return none, fault.Usagef("%q is not the ID of an order: %s", id, IDForm)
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
func orderName(o wire.OrderRecord) string {
	return view.MachineName(o.MachineName, o.Machine) + "/" + o.ID
}

func orderShow(via reach.Reach) func(context.Context, *command.Call) error {
	return func(ctx context.Context, c *command.Call) error {
		return onOrder(ctx, c, func(_ *operator.Plane, _ *planeclient.Client, o wire.OrderRecord) error {
			if len(o.Argv) == 0 && o.StartedAt != nil {
				if err := askForCommand(ctx, c, via, &o); ctx.Err() != nil {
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
func askForCommand(ctx context.Context, c *command.Call, via reach.Reach, o *wire.OrderRecord) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	m, err := via.Find(ctx, c, o.Machine)
	if err != nil || m.Link == nil {
		return nil // the machine was deleted, or has no SSH link
	}
	return reach.WithAgentOf(ctx, fanout.Alone(c, m), via, func(_ *fanout.One, _ reach.Target, a *agentclient.Client) error {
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
				WithHint("fleet sessions %s shows its session, and fleet kill ends it", command.Quote(view.MachineName(o.MachineName, o.Machine)))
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
