package order

import (
	"context"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/batchcmd/follow"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/release"
)

type cancelOptions struct {
	orderRef    string
	stopRunning bool
	asBatch     bool
	signKeyFile string
}

func cancelCommand(via reach.Reach) *command.Command {
	opts := new(cancelOptions)
	return &command.Command{
		Name:      "cancel",
		ArgsUsage: "ORDER",
		Summary:   "cancel an order or a batch",
		Help: `fleet cancels the orders that are still waiting. Orders that a machine has already claimed
continue, and the exit code is then 9. fleet also notifies the machines it can reach over SSH,
so that they refuse a cancelled order even if the plane delivers it.

With --running, fleet also signs a request to stop the claimed orders, which the machines fetch
from the plane. A machine honors the request if you are one of its signers: it sends SIGTERM to
the whole job, then SIGKILL ten seconds later. fleet waits up to 20 seconds, then prints for
each order whether it has stopped, or whether the request was sent, accepted or refused. The
exit code is 0 if all orders have stopped, 8 if some are still running, and 9 if a request was
refused or could not be sent.

When a member with full access cancels the batch for a release version, fleet signs a record
that the version is not good.

If an order has --undo, the first request starts the undo script, and a second request stops it.

Once all orders in a batch have finished, fleet frees the batch's files in the built-in depot.
In a team, the files are kept for fleet order retry --cancelled until you cancel the batch a
second time. Files from --fetch remain: see fleet order free.`,
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.orderRef},
		Flags: command.JSONFlags(false).With(
			command.Bool(&opts.stopRunning, "running", "also stop running orders"),
			asBatchFlag(&opts.asBatch),
			keyring.SignKeyFlag(&opts.signKeyFile),
		),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runCancel(ctx, c, via, opts) }),
	}
}

// Stop cancels one order, and stops it if it runs. It waits for the machine for at most stopTimeout, and prints the order's state.
func Stop(ctx context.Context, c *factory.Call, via reach.Reach, o wire.OrderRecord) error {
	return runCancel(ctx, c, via, &cancelOptions{orderRef: o.Machine + "/" + o.ID, stopRunning: true})
}

func runCancel(ctx context.Context, c *factory.Call, via reach.Reach, opts *cancelOptions) error {
	o, err := batchcmd.Open(c, via, opts.signKeyFile)
	if err != nil {
		return err
	}
	defer o.Close()
	found, err := o.Find(ctx, opts.orderRef)
	if err != nil {
		return err
	}
	found.TreatAsBatch = opts.asBatch
	defer freeCancelledUploads(ctx, o.Batches, found)
	if found.IsSingleOrder() && !opts.stopRunning {
		b := found.Batch
		isEndedBatchOfOne := b != nil && b.Counts.All == 1 && b.EndedAt != nil
		if isEndedBatchOfOne && markVersionNotGood(ctx, c.Call, o.Batches, b, false) {
			return printCancellation(c.Call, batch.NewCancellation(found, found), o.Finder)
		}
		return cancelWaitingOrder(ctx, c, via, o.Finder, found.Orders[0])
	}

	var after *batch.FoundOrders
	confirmed, err := o.CancelWaiting(ctx, found)
	if err == nil {
		after, err = o.Find(ctx, opts.orderRef)
	}
	if err != nil {
		if confirmed != nil && c.WantsJSON() { // R59
			_ = printCancellation(c.Call, batch.NewCancellation(found, confirmed), o.Finder) // err matters more
		}
		return err
	}

	after.TreatAsBatch = opts.asBatch
	defer notifyCancelledOverSSH(ctx, c, via, o.Finder, after.Orders)
	if b := found.Batch; b != nil && (!found.IsSingleOrder() || b.Counts.All == 1) {
		defer markVersionNotGood(ctx, c.Call, o.Batches, b, b.EndedAt == nil || b.State == wire.BatchCancelled)
	}
	cancellation := batch.NewCancellation(found, after)
	if opts.stopRunning && len(cancellation.ClaimedOrders) > 0 {
		err = stopClaimedOrders(ctx, c, via, o.Batches, cancellation)
	}
	printErr := printCancellation(c.Call, cancellation, o.Finder)
	if err != nil {
		return err
	}
	if printErr != nil {
		return printErr
	}
	return cancellation.CheckAllEnded(opts.stopRunning)
}

func freeCancelledUploads(ctx context.Context, client *batch.Client, found *batch.FoundOrders) {
	freed, err := client.FreeCancelledUploads(ctx, found)
	if err != nil {
		client.Progress.Notef("fleet: the batch's files remain in the depot for now: %s", err)
	} else if freed > 0 {
		client.Progress.Notef("fleet: freed the batch's files in the depot")
	}
}

// markVersionNotGood signs that the version which a batch has published is not good: see release.Snapshot.StoreCancelVerdict.
func markVersionNotGood(ctx context.Context, c *command.Call, client *batch.Client, b *wire.Batch, cancelled bool) (signed bool) {
	isOfRelease := b.About != nil && b.About.Release != nil
	if !isOfRelease || b.About.Release.IsRemoval() || b.About.IsCatchUp {
		return false
	}

	what, name := phrase.Sanitize(b.About.Release.String()), phrase.Sanitize(b.Submitter+":"+b.ID)
	if b.About.PromotionNumber() != 0 {
		what = "the promotion of " + what
	}

	snapshot, err := release.Open(ctx, client, b.About.Release.Name)
	if err == nil {
		signed, err = snapshot.StoreCancelVerdict(ctx, b, cancelled)
	}
	if err != nil {
		c.Notef("fleet: cannot mark %s as not good: %s", what, err)
		c.Notef("fleet: its machines may not catch up to any version until a member with full access runs: %s", command.Quote("fleet", "order", "cancel", name))
	} else if signed {
		c.Notef("fleet: %s is now marked as not good, so no machine will catch up to it; to resume the rollout: %s",
			what, command.Quote("fleet", "order", "retry", name, "--cancelled"))
	}

	return signed
}

// cancelWaitingOrder cancels a single order that waits.
func cancelWaitingOrder(ctx context.Context, c *factory.Call, via reach.Reach, finder *batch.Finder, o wire.OrderRecord) error {
	name := phrase.QualifiedOrderID(o)
	stop := remedy.Remove("to stop it", "order", "cancel", "--running", name).
		Destroying("the order's unfinished work")
	if o.State == wire.OrderRunning {
		return fault.New(fault.Refused, wire.CodeConflict, "cannot cancel the order %s, because it is already running", name).WithSteps(stop)
	}

	cancelled, err := finder.VerifyingClient.CancelOrder(ctx, o.Machine, o.ID)
	if batch.IsAlreadyClaimed(err) && o.State == wire.OrderClaimed {
		return fault.Of(err).WithSteps(stop)
	}
	if err != nil {
		return err
	}
	defer notifyCancelledOverSSH(ctx, c, via, finder, []wire.OrderRecord{cancelled})

	cancelled.Argv = o.Argv
	if c.WantsJSON() {
		return printOrder(c.Call, cancelled)
	}

	_, err = c.Stdout.Printf("%s  %s\n", name, cancelled.State)
	return err
}

func printCancellation(c *command.Call, s *batch.Cancellation, finder *batch.Finder) error {
	latest := map[string]wire.OrderRecord{}
	for _, o := range s.ClaimedOrders {
		latest[o.Machine] = o
		if err := s.StopErrByMachine[o.Machine]; err != nil && s.StopFailed(o) {
			follow.PrintFailure(c, phrase.MachineNameOrID(o.MachineName, o.Machine), err)
		}
	}

	for i, o := range s.OrdersAfterCancel.Orders {
		if newer, has := latest[o.Machine]; has {
			s.OrdersAfterCancel.Orders[i] = newer
		}
	}

	lines := s.ClaimedOrders
	switch {
	case c.WantsJSON() && s.OrdersAfterCancel.IsSingleOrder():
		return printOrder(c, s.OrdersAfterCancel.Orders[0])
	case c.WantsJSON():
		return c.PrintJSON(finder.BatchSummary(s.OrdersAfterCancel))
	case s.OrdersAfterCancel.IsSingleOrder():
		lines = s.OrdersAfterCancel.Orders
	default:
		c.Stdout.Printf("%s  %s cancelled\n", s.OrdersAfterCancel.OrderArg, phrase.CountWithNoun(s.CancelledCount, "order", "orders"))
	}

	for _, o := range lines {
		c.Stdout.Printf("%s  %s\n", phrase.QualifiedOrderID(o), phrase.DescribeOrderState(o))
	}

	return nil
}
