package order

import (
	"context"
	"time"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/batchcmd/follow"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
)

type waitOptions struct {
	orderRef string
	timeout  time.Duration
	asBatch  bool
}

func waitCommand() *command.Command {
	opts := new(waitOptions)
	return &command.Command{Name: "wait", ArgsUsage: "ORDER", Summary: "wait for an order or a batch to finish",
		MinArgs: 1, MaxArgs: 1, FailureExitOverride: fault.ExecFailure,
		Help: `For a single order, fleet exits with the command's exit code, or with 255 if the command did not
run.

For a batch, fleet prints each result as it arrives, and also waits for absent machines. The
exit code is 0 if all orders succeeded, 3 if some failed or were cancelled, and 8 if none failed
but some are unfinished when --timeout expires. --json and --jsonl use the same format as fleet
run.

The exit code is 255 if fleet itself failed. Interrupting fleet does not cancel the orders.`,
		Flags: append(command.JSONFlags(true), asBatchFlag(&opts.asBatch),
			command.Duration(&opts.timeout, "timeout", 0, "give up after `D`; 0 means no limit")),
		Positional: []*string{&opts.orderRef},
		Run:        factory.AdaptRun(opts.run)}
}

func (opts *waitOptions) run(ctx context.Context, c *factory.Call) error {
	finder, err := batchcmd.OpenFinder(c)
	if err != nil {
		return err
	}

	found, err := finder.Find(ctx, opts.orderRef)
	if err != nil {
		return err
	}
	if len(found.Orders) > 0 && found.Orders[0].Batch != "" {
		defer tryFreeFinishedUploads(ctx, c, finder, found.Orders[0].Batch)
	}

	found.TreatAsBatch = opts.asBatch
	if found.IsSingleOrder() {
		return opts.waitForOrder(ctx, c.Call, finder, found.Orders[0])
	}

	targets := make([]batch.Target, len(found.Orders))
	for i, o := range found.Orders {
		targets[i] = batch.Target{ID: o.Machine, Name: o.MachineName, Order: o}
	}

	bells := batchcmd.OpenBells(c, finder)
	defer bells.Close()

	report := follow.NewReport(c, follow.MachinesOf(targets), true, false)
	watch := follow.Watch{
		Report:            report,
		Plane:             finder.VerifyingClient,
		CheckIns:          finder.Client,
		Bells:             bells,
		BatchName:         found.OrderArg,
		WaitsForStalled:   true,
		ForceBatchSummary: opts.asBatch,
		Timeout:           opts.timeout,
	}

	if err := watch.Run(ctx, targets); err != nil || found.Batch == nil {
		if b := found.Batch; b != nil && b.About != nil && b.About.Kind == wire.KindRun {
			printGenericRerunHint(c.Call, report, found.OrderArg)
		}
		return err
	}

	if missing := found.Batch.Size - len(targets); missing > 0 {
		c.Notef("fleet: the plane had no orders for %s in this batch", phrase.CountWithNoun(missing, "more machine", "more machines"))
		return &command.SilentExit{Status: fault.Partial}
	}

	return nil
}

func (opts *waitOptions) waitForOrder(ctx context.Context, c *command.Call, finder *batch.Finder, o wire.OrderRecord) error {
	timeoutCtx := ctx
	if opts.timeout > 0 {
		var cancel context.CancelFunc
		timeoutCtx, cancel = context.WithTimeout(ctx, opts.timeout)
		defer cancel()
	}

	follower := follow.New(c, finder.VerifyingClient, []wire.OrderRecord{o})
	err := follower.AwaitAllEnded(timeoutCtx, nil)
	o = follower.OrderOfMachine(o.Machine)
	switch {
	case err == nil:
	case ctx.Err() != nil:
		return batch.InterruptedWaitError("order", phrase.QualifiedOrderID(o))
	case timeoutCtx.Err() != nil:
		return fault.New(fault.NotYet, "not_yet", "the order %s did not finish within %v: it is %s",
			phrase.QualifiedOrderID(o), opts.timeout, phrase.DescribeOrderState(o))
	default:
		return err
	}

	if c.WantsJSON() {
		if err := printOrder(c, o); err != nil {
			return err
		}
	}

	follow.PrintWarningOrPhaseFailure(c, o)
	exit, err := follow.ExitCode(o)
	if err == nil && exit != 0 {
		return &command.SilentExit{Status: exit}
	}

	return err
}

// tryFreeFinishedUploads frees the files of a batch in the built-in depot, if no order needs them. It does not open a
// bucket, which may need credentials.
func tryFreeFinishedUploads(ctx context.Context, c *factory.Call, finder *batch.Finder, id string) {
	chosen, err := c.Factory.DepotLocation()
	if err != nil || chosen == nil || chosen.Bucket != "" {
		return
	}

	d, err := c.Factory.OpenDepot(*chosen)
	if err == nil {
		defer d.Close()
		err = finder.FreeFinishedUploads(ctx, d, id)
	}
	if err != nil {
		cmdflags.Verbosef(c.Call, "cannot free files in the depot: %v", err)
	}
}
