package order

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/ordering"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/screen"
	"fleet.example/fleet/core/workstation/view"
)

type listOptions struct {
	state                              string
	machine, submitter, batch          string
	machineSet, submitterSet, batchSet bool
	since                              time.Duration
	failed, unresolved, watch          bool
}

func listCommand() *command.Command {
	opts := new(listOptions)
	return &command.Command{Name: "ls", Summary: "list orders, the latest first",
		Help: `You see the orders that you submitted and those for your machines. An owner of the plane sees
all orders. The plane keeps an order for 30 days after it has ended.

STATE names in parentheses what an order waits for, or why it did not run. COMMAND names in
parentheses an order that is no plain command, such as a release or an update.

--batch lists the current order of each machine in a batch. --failed lists the orders that
ended without success and were not cancelled, unless a retry has succeeded. --unresolved also
leaves out the failures that are dismissed, or that no longer matter.

BY is the person or the job. With --machine or --batch, a team with a depot also sees the commands
of colleagues, and BY is the member whose key has signed the order.

With --watch, fleet redraws the list on a terminal. Otherwise it prints an order again whenever
it changes.`,
		Flags: append(append(command.ListFlags(),
			command.Choice(&opts.state, "state", "", "only orders in `STATE`", wire.OrderWaiting, wire.OrderClaimed, wire.OrderRunning, wire.OrderDone, wire.OrderRefused, wire.OrderInterrupted, wire.OrderCancelled, wire.OrderExpired),
			command.String(&opts.batch, "batch", "", "only orders of the batch `ID`, or PERSON:ID").SetAnywhere(&opts.batchSet),
			command.Bool(&opts.failed, "failed", "only orders that have failed"),
			command.Bool(&opts.unresolved, "unresolved", "only failed orders that need attention"),
			command.String(&opts.machine, "machine", "", "only orders for `MACHINE`").SetAnywhere(&opts.machineSet),
			command.String(&opts.submitter, "submitter", "", "only orders that `PERSON` submitted").SetAnywhere(&opts.submitterSet),
			command.Duration(&opts.since, "since", 0, "only orders that were submitted within the last `D`"),
			command.Bool(&opts.watch, "watch", "keep the list up to date until you interrupt fleet")), fanout.SelectFlags()...),
		Run: opts.run}
}

// check returns the part of the filter that needs no request.
func (opts *listOptions) check(c *command.Call, selected bool) (wire.OrderFilter, error) {
	f := wire.OrderFilter{State: opts.state, Submitter: opts.submitter, Failed: opts.failed || opts.unresolved}
	switch {
	case opts.machineSet && selected:
		return f, fault.Usagef("--machine and selectors exclude each other")
	case opts.submitterSet && wire.CheckName(f.Submitter) != nil:
		return f, fault.Usagef("--submitter %q: %s", f.Submitter, wire.ErrName)
	case opts.watch && c.JSON:
		return f, fault.Usagef("--watch and --json exclude each other").WithSteps(remedy.Fix("use --jsonl"))
	}
	if opts.since > 0 {
		f.Since.Time = time.Now().Add(-opts.since)
	}
	if !opts.batchSet {
		return f, nil
	}
	ref, err := batch.ParseReference(opts.batch)
	switch {
	case err != nil:
		return f, err
	case ref.Machine != "":
		return f, fault.Usagef("--batch takes no machine; use --machine")
	case ref.Person != "" && opts.submitterSet:
		return f, fault.Usagef("--batch PERSON:ID and --submitter exclude each other")
	}
	f.Batch = ref.Id
	f.Submitter = cmp.Or(ref.Person, f.Submitter)
	return f, nil
}

func (opts *listOptions) run(ctx context.Context, c *command.Call) error {
	machines, err := fanout.Filter(c)
	if err != nil {
		return err
	}
	filter, err := opts.check(c, machines != (wire.MachineFilter{}))
	if err != nil {
		return err
	}
	finder, err := ordering.OpenFinder(c)
	if err != nil {
		return err
	}
	if opts.machineSet {
		if filter.Machine, err = batch.OrderMachine(ctx, finder.Plane, finder.Client, opts.machine); err != nil {
			return err
		}
	}
	if filter.Batch != "" {
		if filter.Submitter, err = finder.Submitter(ctx, batch.Reference{Person: filter.Submitter, Id: filter.Batch}); err != nil {
			return err
		}
	}
	if opts.unresolved {
		version, err := finder.Client.Version(ctx)
		if err != nil {
			return err
		}
		if !slices.Contains(version.Features, wire.FeatureDismissals) {
			return tooold.Plane("for --unresolved")
		}
		filter.Unresolved = true
	}
	list := orderList{finder: finder, filter: filter}
	if opts.machineSet || opts.batchSet {
		list.teamRecords = ordering.OpenTeamRecords(c, finder)
		defer list.teamRecords.Close()
	}
	if list.machines, err = selectedMachines(ctx, c, finder.Client, machines); err != nil {
		return err
	}
	switch {
	case opts.watch:
		return watchOrders(ctx, c, list.all)
	case c.JSONLines:
		return list.each(ctx, func(o wire.OrderRecord, _ int) error { return printOrder(c, o) })
	}
	orders, err := list.all(ctx)
	switch {
	case err != nil:
		return err
	case c.JSON:
		return c.Print(wire.Orders{Schema: wire.SchemaOrders, Orders: orders})
	case len(orders) == 0:
		c.Notef("no orders")
		return nil
	}
	return orderGrid(orders, time.Now()).Write(screen.Of(c))
}

// orderList is the list that a command line asks for.
type orderList struct {
	finder      *batch.Finder
	filter      wire.OrderFilter
	machines    map[string]bool    // nil selects all
	teamRecords *batch.TeamRecords // can be nil
}

// recallEvery is the number of orders for which fleet asks the depot at once.
const recallEvery = 200

// each calls visit() for each order of the list, like planeclient.Client.EachOrder.
func (l orderList) each(ctx context.Context, visit func(o wire.OrderRecord, memory int) error) error {
	if l.teamRecords == nil {
		return l.eachOfPlane(ctx, visit)
	}
	var orders []wire.OrderRecord
	var sizes []int
	flush := func() error {
		l.teamRecords.Recall(ctx, orders)
		for i, o := range orders {
			if err := visit(o, sizes[i]); err != nil {
				return err
			}
		}
		orders, sizes = orders[:0], sizes[:0]
		return nil
	}
	err := l.eachOfPlane(ctx, func(o wire.OrderRecord, size int) error {
		orders, sizes = append(orders, o), append(sizes, size)
		if len(orders) < recallEvery {
			return nil
		}
		return flush()
	})
	if err != nil {
		return err
	}
	return flush()
}

// eachOfPlane is each without the team's records.
func (l orderList) eachOfPlane(ctx context.Context, visit func(o wire.OrderRecord, memory int) error) error {
	local := l.finder.Store.Records()
	begun := false
	selected := func(o wire.OrderRecord, memory int) error {
		begun = true
		if l.machines != nil && !l.machines[o.Machine] || l.filter.Failed && !o.Failed() {
			return nil
		}
		o.Argv = local.Command(o)
		if record := local.OfOrder(o); record != nil {
			o.Fetch = record.Work.Fetch
		}
		return visit(o, memory)
	}
	err := l.finder.Results.EachOrder(ctx, l.filter, selected)
	if err == nil || begun || fault.Of(err).Exit != fault.Usage {
		return err
	}
	// A plane without batches refuses their filters. Its orders have the ID of their submission, and no retries.
	older := l.filter
	older.ID = older.Batch
	older.Batch = ""
	older.Failed = false
	older.Unresolved = false
	return l.finder.Results.EachOrder(ctx, older, selected)
}

func (l orderList) all(ctx context.Context) ([]wire.OrderRecord, error) {
	orders := []wire.OrderRecord{}
	memory := 0
	err := l.each(ctx, func(o wire.OrderRecord, size int) error {
		orders = append(orders, o)
		memory += size
		if memory > maxOrderTable {
			return fault.New(fault.Failure, wire.CodeTooLarge, "the list of orders is too long (limit %s)", printable.Size(maxOrderTable)).
				WithSteps(remedy.Fix("select fewer orders, for example with --since 1d, or print them with --jsonl"))
		}
		return nil
	})
	return orders, err
}

// maxOrderTable limits the memory, in bytes, for the orders that are collected for a table or a JSON document. It is
// enough for more than 100,000 typical orders.
const maxOrderTable = 160 << 20

// selectedMachines returns the IDs of the machines that a filter selects, or nil for an empty filter.
func selectedMachines(ctx context.Context, c *command.Call, client *planeclient.Client, f wire.MachineFilter) (map[string]bool, error) {
	if f == (wire.MachineFilter{}) {
		return nil, nil
	}
	machines, err := client.NamesAndIDs(ctx, f)
	if err == nil {
		fanout.NoteSelector(ctx, c, client, f, len(machines))
	}
	ids := map[string]bool{}
	for _, p := range machines {
		ids[p.ID] = true
	}
	return ids, err
}

func orderGrid(list []wire.OrderRecord, now time.Time) *screen.Grid {
	g := &screen.Grid{Head: []string{"ORDER", "MACHINE", "STATE", "EXIT", "AGE", "BY", "COMMAND"}, Flex: []int{0, 1, 2, 5, 6}}
	for _, o := range list {
		exit := "-"
		if o.Exit != nil && !o.Meeting { // a meeting's exit code is not that of the person's commands
			exit = fmt.Sprint(*o.Exit)
		}
		text := printable.Fit(workOf(o), 60)
		g.Add(screen.Cell{Text: o.ID}, screen.Cell{Text: view.MachineName(o.MachineName, o.Machine)}, screen.Cell{Text: view.OrderState(o), Shade: orderShade(o)}, screen.Cell{Text: exit},
			screen.Cell{Text: printable.Age(now.Sub(o.SubmittedAt.Time))}, screen.Cell{Text: cmp.Or(o.Signer, o.By())}, screen.Cell{Text: text})
	}
	return g
}

func orderShade(o wire.OrderRecord) screen.Shade {
	switch {
	case o.Meeting && o.State == wire.OrderDone:
		return screen.Plain
	case o.Silent || o.State == wire.OrderCancelled:
		return screen.Warning
	case o.State == wire.OrderRunning, o.State == wire.OrderDone && o.Exit != nil && *o.Exit == 0:
		return screen.Good
	case wire.OrderEnded(o.State):
		return screen.Bad
	}
	return screen.Plain
}
