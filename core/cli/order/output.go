package order

import (
	"context"
	"errors"
	"slices"
	"time"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/batchcmd/follow"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/attach"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/lookup"
)

func outputCommand(via reach.Reach) *command.Command {
	var to string
	var toGiven, group bool
	return &command.Command{Name: "output", ArgsUsage: "ORDER", Summary: "print the output of an order or a batch", MinArgs: 1, MaxArgs: 1,
		Help: `fleet reads the output from the machine over SSH, or otherwise from the depot (fleet help
depot). If the command is still running, fleet follows its output until it exits. Interrupting
fleet does not stop the order. A gap in the output is an error if you redirect the output,
without standard error, to a file or a pipe.

For a batch, each line starts with the machine's name, and orders that have not started are
skipped. The exit code is 3 if fleet cannot get the output from some machines. --json and
--jsonl always use the batch format, and require the plane. Their results say whether the output
could be read.

With --to, fleet prints no output. Instead, it saves the files from --fetch in DIR/MACHINE for
each machine. It adds to an existing directory but never overwrites: an existing file with
different content is an error. The files stay in the depot until they expire, or until you run
fleet order free.

With MACHINE/ID and SSH access, fleet does not need the plane. The machine keeps order output as
long as any other session output: see fleet help attach.`,
		Flags: command.JSONFlags(true).With(
			command.String(&to, "to", "", "save the fetched files under `DIR`").TrackSetOutsideConfig(&toGiven),
			fanout.GroupOutputFlag(&group),
		),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error {
			if toGiven && to == "" {
				return fault.Usagef("--to needs a directory")
			}
			r := outputReader{via: via, depot: c.Factory.OpenChosenDepot(), groupIdenticalOutput: group}
			defer r.depot.Close()
			return r.run(ctx, c, to)
		})}
}

func (r outputReader) run(ctx context.Context, c *factory.Call, to string) error {
	ref, err := batch.ParseOrderRef(c.Arg(0))
	if err != nil {
		return err
	}
	if to != "" {
		return r.saveFetchedFiles(ctx, c, c.Arg(0), to)
	}
	if ref.Machine != "" && !c.WantsJSON() {
		return r.printMachineOrder(ctx, c, ref)
	}

	finder, err := batchcmd.OpenFinder(c)
	if err != nil {
		return err
	}

	found, err := finder.Find(ctx, c.Arg(0))
	if err != nil {
		return err
	}

	found.TreatAsBatch = c.WantsJSON()
	if !found.IsSingleOrder() {
		return r.printForBatch(ctx, c, finder, found)
	}

	o := found.Orders[0]
	if hasNotStarted(o) {
		return noOutputError(o)
	}

	if handled, err := r.tryPrintViaSSHOrDepot(ctx, c, finder, o); handled {
		return err
	}

	m, err := r.via.Find(ctx, c, o.Machine)
	if err != nil {
		return err
	}

	err = r.printOverSSH(ctx, c, m, o)
	if errors.Is(err, follow.ErrNoSession) {
		return noOutputError(o)
	}

	return err
}

// hasNotStarted reports whether an order still waits, or ended without running.
func hasNotStarted(o wire.OrderRecord) bool {
	if o.State == wire.OrderWaiting {
		return true
	}
	return wire.IsEndedOrderState(o.State) && o.StartedAt == nil
}

// findTimeout is how long printMachineOrder waits for the plane before it goes on without it.
const findTimeout = 2 * time.Second

// printMachineOrder prints the output for MACHINE/ID. If the plane does not say which order the ID stands for, the local
// record does.
func (r outputReader) printMachineOrder(ctx context.Context, c *factory.Call, ref batch.OrderRef) error {
	m, err := r.via.Find(ctx, c, ref.Machine)
	if err != nil {
		return err
	}

	ref.Machine = m.ID
	if m.Link != nil { // SSH is enough
		c.Factory.SkipLoginOffer()
	}

	var o wire.OrderRecord
	finder, planeErr := batchcmd.OpenFinder(c)
	if planeErr == nil {
		o, planeErr = findOrderWithTimeout(ctx, finder, ref)
	}

	switch {
	case planeErr == nil:
		if handled, err := r.tryPrintViaSSHOrDepot(ctx, c, finder, o); handled {
			return err
		}
	case m.Link == nil && r.depot != nil:
		return planeErr // fleet finds output in the depot only with the plane's record
	default:
		o.ID = latestLocalOrderOfBatch(c, ref)
	}

	err = r.printOverSSH(ctx, c, m, o)
	switch {
	case !errors.Is(err, follow.ErrNoSession):
		return err
	case planeErr == nil:
		return noOutputError(o)
	}

	return fault.New(fault.NotFound, wire.CodeNotFound, "%s has no output for the order %s", m.DisplayName(), ref.ID)
}

func findOrderWithTimeout(ctx context.Context, finder *batch.Finder, ref batch.OrderRef) (wire.OrderRecord, error) {
	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	return finder.FindOnMachine(ctx, ref)
}

// latestLocalOrderOfBatch returns the ID of the last order that this computer has submitted to a machine in a batch. Without
// such an order, it returns the ID in the reference.
func latestLocalOrderOfBatch(c *factory.Call, ref batch.OrderRef) string {
	id := ref.ID
	p, err := c.Factory.Plane()
	if err != nil {
		return id
	}
	for _, s := range batch.NewStore(p).IndexRecords().OfBatch(ref.ID) {
		fitsSubmitter := ref.Submitter == "" || ref.Submitter == s.Submitter
		if slices.Contains(s.OrderedMachineIDs, ref.Machine) && fitsSubmitter {
			id = s.OrderID
		}
	}
	return id
}

func (r outputReader) printOverSSH(ctx context.Context, c *factory.Call, m lookup.Machine, o wire.OrderRecord) error {
	id := o.ID
	one := fanout.NewMachineCall(c, m)
	agent, err := r.via.OpenAgentFor(ctx, one)
	if err != nil {
		return r.explainOutputError(err, one, id)
	}
	defer agent.Close()
	session, err := follow.FindOrderSession(ctx, agent, id)
	if errors.Is(err, follow.ErrNoSession) && o.State == wire.OrderRunning {
		// A machine reports a start just before it creates the session. This request waits for that.
		agent.PickUpOrders(ctx, id)
		session, err = follow.FindOrderSession(ctx, agent, id)
	}
	if err != nil {
		return r.explainOutputError(err, one, id)
	}

	whole := outputGapIsError(c.Call)
	err = attach.FollowOutput(ctx, agent, session.ID, whole)
	if whole && fault.CodeOf(err) == follow.CodeGaps {
		return incompleteOutputError()
	}
	if errors.As(err, new(*command.SilentExit)) {
		return nil // the order's exit code does not matter, because the person asked only for the output
	}
	return err
}

// startedOrders returns the orders that have started, or an error if there is none.
func startedOrders(c *command.Call, found *batch.FoundOrders) ([]wire.OrderRecord, error) {
	started := slices.DeleteFunc(slices.Clone(found.Orders), func(o wire.OrderRecord) bool { return o.StartedAt == nil })
	unsure := slices.DeleteFunc(slices.Clone(found.Orders), func(o wire.OrderRecord) bool { return o.StartedAt != nil || !o.OutcomeLostInRestore() })
	if len(unsure) > 0 && len(started) == 0 {
		return nil, batch.LostInRestoreError(unsure[0])
	}
	if len(unsure) > 0 {
		c.Notef("fleet: %s may have run; the plane was restored, and the machines have not reported the results yet",
			phrase.CountWithNoun(len(unsure), "order", "orders"))
	}

	switch skipped := len(found.Orders) - len(started) - len(unsure); {
	case len(started) > 0 && skipped > 0:
		c.Notef("fleet: %s not started", phrase.CountWithNoun(skipped, "order has", "orders have"))
	case len(started) > 0:
	case slices.ContainsFunc(found.Orders, func(o wire.OrderRecord) bool { return !wire.IsEndedOrderState(o.State) }):
		return nil, fault.New(fault.NotYet, "not_yet", "no order in batch %s has started", found.OrderArg).
			WithSteps(remedy.Inspect("", "order", "wait", found.OrderArg))
	default:
		return nil, fault.New(fault.NotFound, wire.CodeNotFound, "no order in batch %s has run", found.OrderArg)
	}

	return started, nil
}

func (r outputReader) printForBatch(ctx context.Context, c *factory.Call, finder *batch.Finder, found *batch.FoundOrders) error {
	started, err := startedOrders(c.Call, found)
	if err != nil {
		return err
	}

	machines, err := finder.MachinesOfOrders(started)
	if err != nil {
		return err
	}

	ids := map[string]string{}
	for _, o := range started {
		ids[o.Machine] = o.ID
	}

	outputs := r.newOutputSource(finder)
	defer outputs.Links.Close()

	printOne := func(ctx context.Context, one *fanout.MachineCall) (fanout.Outcome, error) {
		err := outputs.Print(ctx, one, ids[one.ID])
		outcome := fanout.Outcome{AlreadyPrinted: true, OutputMissing: follow.WithLostBytes(nil, one.LostOutputBytes)}
		if err == nil && hasFatalOutputGap(c.Call, one) {
			return outcome, incompleteOutputError()
		}
		return outcome, r.explainOutputError(err, one, ids[one.ID])
	}

	selection := fanout.CommandSpec{StreamsOutput: true, OutputIsFinite: true, SummaryPrefix: "reading the output"}.NewListSelection()
	selection.GroupOutput = r.groupIdenticalOutput
	return selection.RunEach(ctx, c, machines, printOne, nil)
}

// hasFatalOutputGap reports whether part of a machine's standard output may be lost, and the command must fail for that.
func hasFatalOutputGap(c *command.Call, one *fanout.MachineCall) bool {
	return one.LostOutputBytes > 0 && !one.StdoutComplete && outputGapIsError(c)
}

// noOutputError returns the error for an order that has no session on its machine.
func noOutputError(o wire.OrderRecord) error {
	name := phrase.QualifiedOrderID(o)
	switch {
	case !wire.IsEndedOrderState(o.State):
		return fault.New(fault.NotYet, "not_yet", "the order %s has not started: it is %s", name, phrase.DescribeOrderState(o)).
			WithSteps(remedy.Inspect("", "order", "wait", name))
	case o.StartedAt == nil && o.OutcomeLostInRestore():
		return batch.LostInRestoreError(o)
	case o.StartedAt == nil:
		return fault.New(fault.NotFound, wire.CodeNotFound, "the order %s did not run: it is %s", name, phrase.DescribeOrderState(o))
	}
	return fault.New(fault.NotFound, wire.CodeNotFound, "the machine no longer has the output of the order %s", name)
}
