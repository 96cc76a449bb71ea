package order

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/batch"
)

type listOptions struct {
	state                              string
	machine, submitter, batch          string
	machineSet, submitterSet, batchSet bool
	limit                              int
	limitSet                           bool
	since                              string
	failed, unresolved, watch          bool
}

func listCommand() *command.Command {
	opts := new(listOptions)
	return &command.Command{Name: "ls", Summary: "list orders, newest first",
		Help: `You see the orders that you submitted and the orders for your machines. The plane's owners see
all orders. The plane keeps an order for 30 days after it finishes.

On a terminal, fleet shows the latest 50 orders, or all orders in a --batch. In a pipe, or with
--json or --jsonl, it prints all orders. Use --limit to change the number.

STATE shows in parentheses what an order is waiting for, or why it did not run. COMMAND uses
parentheses for orders that are not plain commands, such as releases and updates.

--batch lists each machine's current order in a batch. --failed lists orders that finished
unsuccessfully and were not cancelled, unless a retry succeeded. --unresolved also omits
failures that were dismissed or no longer matter.

BY is the user or job that submitted the order. In a team with a depot, --machine and --batch
also show colleagues' commands, and BY is the member whose key signed the order.

With --watch, fleet redraws the list on a terminal. Otherwise it prints each order again
whenever it changes.`,
		Flags: append(append(command.ListFlags(),
			command.Choice(&opts.state, "state", "", "only orders in `STATE`", wire.OrderWaiting, wire.OrderClaimed,
				wire.OrderRunning, wire.OrderDone, wire.OrderRefused, wire.OrderInterrupted, wire.OrderCancelled, wire.OrderExpired),
			command.String(&opts.batch, "batch", "", "only orders in the batch `ID`, or PERSON:ID").TrackSet(&opts.batchSet),
			command.Bool(&opts.failed, "failed", "only failed orders"),
			command.Bool(&opts.unresolved, "unresolved", "only failed orders that need attention"),
			command.String(&opts.machine, "machine", "", "only orders for `MACHINE`").TrackSet(&opts.machineSet),
			command.String(&opts.submitter, "submitter", "", "only orders that `PERSON` submitted").TrackSet(&opts.submitterSet),
			command.String(&opts.since, "since", "", "only orders submitted since `TIME`: 24h, or 2026-01-31"),
			command.Int(&opts.limit, "limit", 0, "only the latest `N` orders; 0 lists all").TrackSet(&opts.limitSet),
			command.Bool(&opts.watch, "watch", "keep the list up to date until you interrupt fleet")), fanout.FilterFlags().
			With(fanout.IgnoreMissingFlag()...)...),
		Run: factory.AdaptRun(opts.run)}
}

// checkAndBuildFilter returns the part of the filter that needs no request.
func (opts *listOptions) checkAndBuildFilter(c *command.Call, selected bool) (wire.OrderFilter, error) {
	f := wire.OrderFilter{State: opts.state, Submitter: opts.submitter, OnlyFailed: opts.failed || opts.unresolved}
	switch {
	case opts.machineSet && selected:
		return f, fault.Usagef("cannot use --machine with a selector")
	case opts.submitterSet && wire.CheckName(f.Submitter) != nil:
		return f, fault.Usagef("--submitter %q: %s", f.Submitter, wire.ErrName)
	case opts.limit < 0:
		return f, fault.Usagef("--limit must be at least 0")
	case opts.watch && c.JSON:
		return f, fault.Usagef("cannot use --watch with --json").WithSteps(remedy.Fix("use --jsonl"))
	}

	since, err := planeops.ParseSinceFilter(opts.since, time.Now())
	if err != nil {
		return f, err
	}

	f.SubmittedSince.Time = since
	if !opts.batchSet {
		return f, nil
	}

	ref, err := batch.ParseOrderRef(opts.batch)
	switch {
	case err != nil:
		return f, err
	case ref.Machine != "":
		return f, fault.Usagef("--batch does not accept a machine name; use --machine")
	case ref.Submitter != "" && opts.submitterSet:
		return f, fault.Usagef("cannot use --batch PERSON:ID with --submitter")
	}

	f.BatchID = ref.ID
	f.Submitter = cmp.Or(ref.Submitter, f.Submitter)
	return f, nil
}

func (opts *listOptions) run(ctx context.Context, c *factory.Call) error {
	machines, err := fanout.FilterFromFlags(c.Call)
	if err != nil {
		return err
	}

	filter, err := opts.checkAndBuildFilter(c.Call, machines != (wire.MachineFilter{}))
	if err != nil {
		return err
	}

	finder, err := batchcmd.OpenFinder(c)
	if err != nil {
		return err
	}

	if opts.machineSet {
		if filter.MachineID, err = finder.ResolveMachineID(ctx, opts.machine); err != nil {
			return err
		}
	}

	if filter.BatchID != "" {
		if filter.Submitter, err = finder.BatchOwner(ctx, batch.OrderRef{Submitter: filter.Submitter, ID: filter.BatchID}); err != nil {
			return err
		}
	}

	filter.OnlyUnresolved = opts.unresolved

	list := orderQuery{finder: finder, filter: filter, limit: opts.effectiveLimit(c.Call), keepsTeamRecordCache: opts.watch || opts.batchSet}
	if opts.machineSet || opts.batchSet {
		list.teamRecords = batchcmd.OpenTeamRecords(c, finder)
		defer list.teamRecords.Close()
	}

	if list.selectedMachineIDs, err = selectedMachineIDs(ctx, c.Call, finder.Client, machines); err != nil {
		return err
	}
	if opts.watch {
		return watchOrders(ctx, c.Call, list.all)
	}

	out := &listPrinter{call: c.Call, now: time.Now()}
	more, err := list.eachChunk(ctx, out.print)
	if err != nil {
		return err
	}
	if more && !opts.limitSet {
		c.Notef("showing the latest %d orders; for more, add --limit N, or --limit 0 for all", list.limit)
	}

	return out.finish()
}

// terminalOrderLimit is the default of --limit at a terminal.
const terminalOrderLimit = 50

// effectiveLimit returns how many orders the list has at most, or 0.
func (opts *listOptions) effectiveLimit(c *command.Call) int {
	forTerminal := !c.WantsJSON() && command.IsTerminal(c.Stdout)
	if opts.limitSet || opts.watch || opts.batchSet || !forTerminal {
		return opts.limit
	}
	return terminalOrderLimit
}

// orderQuery is the list that a command line asks for.
type orderQuery struct {
	finder               *batch.Finder
	filter               wire.OrderFilter
	selectedMachineIDs   map[string]bool    // nil selects all
	teamRecords          *batch.TeamRecords // can be nil
	limit                int                // 0 selects all
	keepsTeamRecordCache bool               // later parts or lists need the same team records
}

const (
	// A part of a list ends after maxPartOrders orders or maxPartBytes bytes. fleet asks the depot once for each part.
	maxPartOrders = 500
	maxPartBytes  = 8 << 20
	// recordCacheOrders is the number of orders after which a list frees the local records that it has read.
	recordCacheOrders = 5000
)

var errLimitReached = errors.New("the list has reached its limit")

// eachChunk calls visit() for each part of the list, with its approximate size in bytes. It reports whether the limit has left
// orders out. Its memory does not depend on the length of the list.
func (q orderQuery) eachChunk(ctx context.Context, visit func(part []wire.OrderRecord, memory int) error) (more bool, _ error) {
	var part []wire.OrderRecord
	var count, memory int
	flush := func() error {
		if len(part) == 0 {
			return nil
		}
		q.teamRecords.FillSignerAndCommand(ctx, part)
		if !q.keepsTeamRecordCache {
			q.teamRecords.ClearCache()
		}
		err := visit(part, memory)
		part = part[:0]
		memory = 0
		return err
	}

	err := q.eachMatchingOrder(ctx, func(o wire.OrderRecord, size int) error {
		if q.limit > 0 && count == q.limit {
			return errLimitReached
		}
		count++
		part = append(part, o)
		memory += size
		if len(part) < maxPartOrders && memory < maxPartBytes {
			return nil
		}
		return flush()
	})

	more = errors.Is(err, errLimitReached)
	if err != nil && !more {
		_ = flush() // err matters more
		return false, err
	}

	return more, flush()
}

// eachMatchingOrder calls visit() for each order of the list, without the limit and the team's records.
func (q orderQuery) eachMatchingOrder(ctx context.Context, visit func(o wire.OrderRecord, memory int) error) error {
	local := q.finder.Store.IndexRecords()
	read := 0
	selected := func(o wire.OrderRecord, memory int) error {
		read++
		if read%recordCacheOrders == 0 {
			q.finder.Store.ClearCache()
			local = q.finder.Store.IndexRecords()
		}

		if q.selectedMachineIDs != nil && !q.selectedMachineIDs[o.Machine] {
			return nil
		}

		o.Argv = local.Command(o)
		if record := local.OfOrder(o); record != nil {
			o.FetchPaths = record.Work.FetchPaths
		}

		return visit(o, memory)
	}

	return q.finder.VerifyingClient.EachOrder(ctx, q.filter, selected)
}

func (q orderQuery) all(ctx context.Context) ([]wire.OrderRecord, error) {
	orders := []wire.OrderRecord{}
	memory := 0
	_, err := q.eachChunk(ctx, func(part []wire.OrderRecord, size int) error {
		orders = append(orders, part...)
		memory += size
		if memory > maxWatchedOrdersBytes {
			return fault.New(fault.Failure, wire.CodeTooLarge, "the list of orders is too long (limit %s)", printable.Size(maxWatchedOrdersBytes)).
				WithSteps(remedy.Fix("watch fewer orders, for example with --limit 1000"))
		}
		return nil
	})

	return orders, err
}

// maxWatchedOrdersBytes limits the memory, in bytes, for the orders that --watch compares. It is
// enough for more than 100,000 typical orders.
const maxWatchedOrdersBytes = 160 << 20

// selectedMachineIDs returns the IDs of the machines that a filter selects, or nil for an empty filter.
func selectedMachineIDs(ctx context.Context, c *command.Call, client *planeclient.Client, f wire.MachineFilter) (map[string]bool, error) {
	if f == (wire.MachineFilter{}) {
		return nil, nil
	}

	machines, err := client.MachineNamesAndIDs(ctx, f)
	if err == nil {
		err = fanout.CheckListSelector(ctx, c, client, f, len(machines))
	}

	ids := map[string]bool{}
	for _, p := range machines {
		ids[p.ID] = true
	}

	return ids, err
}

func orderGrid(list []wire.OrderRecord, now time.Time) *termtable.Grid {
	g := &termtable.Grid{Header: []string{"ORDER", "MACHINE", "STATE", "EXIT", "AGE", "BY", "COMMAND"}, TruncatableColumns: []int{1, 2, 5, 6}}
	for _, o := range list {
		exit := "-"
		if o.Exit != nil && !o.IsRelay { // a relay's exit code is not that of the person's commands
			exit = fmt.Sprint(*o.Exit)
		}
		text := printable.EscapeAndTruncate(describeOrderCommand(o), 60)
		g.Add(termtable.Cell{Text: o.ID}, termtable.Cell{Text: phrase.MachineNameOrID(o.MachineName, o.Machine)},
			termtable.Cell{Text: phrase.DescribeOrderState(o), Shade: orderShade(o)}, termtable.Cell{Text: exit},
			termtable.Cell{Text: printable.Age(now.Sub(o.SubmittedAt.Time))}, termtable.Cell{Text: cmp.Or(o.SignerName, o.By())}, termtable.Cell{Text: text})
	}

	return g
}

func orderShade(o wire.OrderRecord) termtable.Shade {
	switch {
	case o.IsRelay && o.State == wire.OrderDone:
		return termtable.Plain
	case o.Silent || o.State == wire.OrderCancelled:
		return termtable.Warning
	case o.State == wire.OrderRunning, o.State == wire.OrderDone && o.Exit != nil && *o.Exit == 0:
		return termtable.Good
	case wire.IsEndedOrderState(o.State):
		return termtable.Bad
	}
	return termtable.Plain
}
