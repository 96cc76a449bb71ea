package order

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/batchcmd/follow"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/lookup"
)

// submissionResults turns the orders of fleet order submit into results.
type submissionResults struct {
	pendingByMachine map[string]*batch.PendingOrder // by machine ID
	manyMachines     bool

	// The following fields are set only with --wait.
	finalRecordByMachine   map[string]chan wire.OrderRecord // gets the last record, or is closed if fleet stops waiting
	followErr              error                            // why fleet has stopped waiting; set before the channels are closed
	anyCancelledByFailures atomic.Bool
}

// submitAndPrintResults submits a batch, and prints one result for each machine. With --wait, a result is the end of the order.
func (opts *runOptions) submitAndPrintResults(ctx context.Context, c *factory.Call, client *batchcmd.Client,
	selection *fanout.Selection, request batch.Request) error {
	plan, err := prepareAndConfirmBatch(ctx, c.Call, client, request, opts.yes)
	if err != nil {
		return err
	}

	sendErr := plan.SignAndSubmit(ctx)
	s := &submissionResults{pendingByMachine: map[string]*batch.PendingOrder{}, manyMachines: selection.PrintsList()}
	var machines []lookup.Machine

	var orders []wire.OrderRecord
	for _, e := range plan.Pending {
		if e.Err == nil {
			e.Err = sendErr
		}
		s.pendingByMachine[e.ID] = e
		machines = append(machines, e.Machine)
		if e.Err == nil {
			orders = append(orders, e.PlaneRecord)
		}
	}

	if opts.wait && len(orders) > 0 {
		defer client.TryFreeFinishedUploads(ctx, request.BatchID)
		stop := s.followInBackground(ctx, follow.New(c.Call, client.VerifyingClient, orders))
		defer stop()
	}

	// After an interrupt, RunEach would report the remaining machines as not begun, although their orders are at the plane.
	err = selection.RunEach(context.WithoutCancel(ctx), c, machines, s.machineOutcome, nil)
	isInterrupted := err != nil && s.manyMachines && ctx.Err() != nil
	switch {
	case isInterrupted && len(orders) > 0:
		return batch.InterruptedWaitError("batch", cmp.Or(orders[0].Batch, orders[0].ID))
	case isInterrupted:
		return ctx.Err()
	case err == nil && s.anyCancelledByFailures.Load(): // the failures are on machines of another submission to the batch
		return &command.SilentExit{Status: fault.Partial}
	}

	return err
}

// followInBackground follows the orders in the background, until they have ended or stop() is called.
func (s *submissionResults) followInBackground(ctx context.Context, follower *follow.Follower) (stop func()) {
	s.finalRecordByMachine = map[string]chan wire.OrderRecord{}
	for _, o := range follower.Orders() {
		s.finalRecordByMachine[o.Machine] = make(chan wire.OrderRecord, 1)
	}

	ctx, cancel := context.WithCancel(ctx)
	var following sync.WaitGroup
	following.Go(func() {
		s.followErr = follower.AwaitAllEnded(ctx, func(o wire.OrderRecord) { s.finalRecordByMachine[o.Machine] <- o })
		for _, ended := range s.finalRecordByMachine {
			close(ended)
		}
	})

	return func() {
		cancel()
		following.Wait()
	}
}

// machineOutcome is the fanout.MachineFunc of one machine.
func (s *submissionResults) machineOutcome(ctx context.Context, at *fanout.MachineCall) (fanout.Outcome, error) {
	e := s.pendingByMachine[at.ID]
	o := e.PlaneRecord
	if o.ID == "" {
		return fanout.Outcome{}, e.Err
	}
	if e.Err == nil && e.AlreadySubmitted && o.State != wire.OrderWaiting {
		at.Notef("fleet: %s: the order %s was already submitted; its state is %s%s", at.DisplayName(), o.ID, o.State, describeStartTime(o))
	}

	done := fanout.Outcome{Description: o.ID, PrintText: func(c *command.Call) error {
		_, err := c.Stdout.Println(o.ID)
		return err
	}}

	err := e.Err
	if err == nil && s.finalRecordByMachine != nil {
		if !s.manyMachines && !at.WantsJSON() {
			if err := done.PrintText(at.Call.Call); err != nil {
				return done, err
			}
			done.AlreadyPrinted = true
		}
		done.ExitCode, err = s.awaitExit(ctx, &o)
		follow.PrintWarningOrPhaseFailure(at.Call.Call, o)
	}

	o.Schema = wire.SchemaOrder
	done.JSONDocument = o
	return done, err
}

// awaitExit waits for the end of an order, updates its record, and returns its exit code.
func (s *submissionResults) awaitExit(ctx context.Context, o *wire.OrderRecord) (int, error) {
	var last wire.OrderRecord
	var ended bool
	select {
	case last, ended = <-s.finalRecordByMachine[o.Machine]:
	case <-ctx.Done():
		return 0, ctx.Err()
	}

	switch {
	case !ended && errors.Is(s.followErr, context.Canceled):
		return 0, batch.InterruptedWaitError("order", phrase.QualifiedOrderID(*o))
	case !ended:
		return 0, s.followErr
	}

	*o = last
	if err := batch.CancelledByFailuresError(last); err != nil && s.manyMachines {
		s.anyCancelledByFailures.Store(true)
		return 0, err
	}

	return follow.ExitCode(last)
}

// describeStartTime continues a sentence with the time of an order, if it has started.
func describeStartTime(o wire.OrderRecord) string {
	if o.StartedAt == nil {
		return ""
	}
	return ", and it " + phrase.DescribeOrderStart(o, time.Now())
}
