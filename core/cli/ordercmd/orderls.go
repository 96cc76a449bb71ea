package ordercmd

import (
	"context"
	"fmt"
	"time"

	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/printable"
	"fleet.example/fleet/core/wire"
)

type orderListOptions struct {
	state                    string
	machine, submitter       string
	machineSet, submitterSet bool
	since                    time.Duration
}

func orderListCommand() *command.Command {
	opts := new(orderListOptions)
	return &command.Command{Name: "ls", Summary: "list orders, the latest first",
		Help: `You see the orders that you submitted and those for your machines. An owner of the plane sees
all orders. The plane keeps an order for 30 days after it has ended.

STATE names in parentheses what an order waits for, or why it did not run.`,
		Flags: append(append(command.JSONFlags(true),
			command.Choice(&opts.state, "state", "", "only orders in `STATE`", wire.OrderWaiting, wire.OrderClaimed, wire.OrderRunning, wire.OrderDone, wire.OrderRefused, wire.OrderInterrupted, wire.OrderCancelled, wire.OrderExpired),
			command.String(&opts.machine, "machine", "", "only orders for `MACHINE`").WasSet(&opts.machineSet),
			command.String(&opts.submitter, "submitter", "", "only orders that `PERSON` submitted").WasSet(&opts.submitterSet),
			command.Duration(&opts.since, "since", 0, "only orders that were submitted within the last `D`")), fanout.SelectFlags()...),
		Run: opts.run}
}

func (opts *orderListOptions) run(ctx context.Context, c *command.Call) error {
	machines, err := fanout.Filter(c)
	if err != nil {
		return err
	}
	selected := machines != (wire.MachineFilter{})
	f := wire.OrderFilter{State: opts.state, Submitter: opts.submitter}
	switch {
	case opts.machineSet && selected:
		return fault.Usagef("--machine and selectors exclude each other")
	case opts.submitterSet && wire.CheckName(f.Submitter) != nil:
		return fault.Usagef("--submitter %q: %s", f.Submitter, wire.ErrName)
	}
	if opts.since > 0 {
		f.Since.Time = time.Now().Add(-opts.since)
	}
	p, client, err := operator.Connect(c)
	if err != nil {
		return err
	}
	defer client.Close()
	if opts.machineSet {
		if f.Machine, err = orderMachine(ctx, p, client, opts.machine); err != nil {
			return err
		}
	}
	wanted, err := selectedMachines(ctx, client, machines)
	if err != nil {
		return err
	}
	list := wire.Orders{Schema: wire.SchemaOrders, Orders: []wire.OrderRecord{}}
	memory := 0
	err = client.EachOrder(ctx, f, func(o wire.OrderRecord, size int) error {
		if selected && !wanted[o.Machine] {
			return nil
		}
		o.Argv = p.Submitted(o.Machine, o.ID)
		if c.JSONLines {
			o.Schema = wire.SchemaOrder
			return c.Print(o)
		}
		list.Orders = append(list.Orders, o)
		if memory += size; memory > maxOrderTable {
			return fault.New(fault.Failure, wire.CodeTooLarge, "the list of orders is too long (limit %s)", printable.Size(maxOrderTable)).
				WithHint("select fewer orders, for example with --since 1d, or print them with --jsonl")
		}
		return nil
	})
	switch {
	case err != nil || c.JSONLines:
		return err
	case c.JSON:
		return c.Print(list)
	case len(list.Orders) == 0:
		c.Notef("no orders")
		return nil
	}
	return orderGrid(list.Orders, time.Now()).Write(view.ScreenOf(c))
}

// maxOrderTable limits the memory, in bytes, for the orders that are collected for a table or a JSON document. It is
// enough for more than 100,000 typical orders.
const maxOrderTable = 160 << 20

// selectedMachines returns the IDs of the machines that a filter selects, or nil for an empty filter.
func selectedMachines(ctx context.Context, client *planeclient.Client, f wire.MachineFilter) (map[string]bool, error) {
	if f == (wire.MachineFilter{}) {
		return nil, nil
	}
	places, err := client.Places(ctx, f)
	ids := map[string]bool{}
	for _, p := range places {
		ids[p.ID] = true
	}
	return ids, err
}

func orderGrid(list []wire.OrderRecord, now time.Time) *view.Grid {
	g := &view.Grid{Head: []string{"ORDER", "MACHINE", "STATE", "EXIT", "AGE", "BY", "COMMAND"}, Flex: []int{0, 1, 2, 5, 6}}
	for _, o := range list {
		exit := "-"
		if o.Exit != nil {
			exit = fmt.Sprint(*o.Exit)
		}
		text := "-"
		if len(o.Argv) > 0 {
			text = view.Fit(commandLine(o.Argv), 60)
		}
		g.Add(view.Cell{Text: o.ID}, view.Cell{Text: view.MachineName(o.MachineName, o.Machine)}, view.Cell{Text: orderState(o), Shade: orderShade(o)}, view.Cell{Text: exit},
			view.Cell{Text: printable.Age(now.Sub(o.SubmittedAt.Time))}, view.Cell{Text: o.Submitter}, view.Cell{Text: text})
	}
	return g
}

func orderShade(o wire.OrderRecord) view.Shade {
	switch {
	case o.Silent || o.State == wire.OrderCancelled:
		return view.Warning
	case o.State == wire.OrderRunning, o.State == wire.OrderDone && o.Exit != nil && *o.Exit == 0:
		return view.Good
	case wire.OrderEnded(o.State):
		return view.Bad
	}
	return view.Plain
}
