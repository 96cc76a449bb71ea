package order

import (
	"context"
	"fmt"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/batchcmd/follow"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/workstation/localstate"
)

type freeOptions struct {
	orderRef    string
	signKeyFile string
	withOutput  bool
}

func freeCommand(via reach.Reach) *command.Command {
	opts := new(freeOptions)
	return &command.Command{
		Name:      "free",
		ArgsUsage: "ORDER",
		Summary:   "delete a finished batch's fetched files or output from the depot",
		Help: `Files from fleet run --fetch stay in the built-in depot for about two weeks, even after you save
them. This command deletes them now, including those of retried attempts. Save them first with
--to, because fleet does not check that you did. Results remain, as does anything whose upload
has not started yet. Output remains too, unless you add --output.

A limited key can free only its own batches. fleet order ls lists the batches.

The command is safe to repeat. If an order has not finished, fleet frees nothing, and the exit
code is 8. Use MACHINE/ID to free only one finished order.`,
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.orderRef},
		Flags: command.JSONFlags(true).With(
			command.Bool(&opts.withOutput, "output", "also delete the output from the depot"),
			keyring.SignKeyFlag(&opts.signKeyFile),
		),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runFree(ctx, c, via, opts) }),
	}
}

func runFree(ctx context.Context, c *factory.Call, via reach.Reach, opts *freeOptions) error {
	client, err := batchcmd.Open(c, via, opts.signKeyFile)
	if err != nil {
		return err
	}
	defer client.Close()

	found, err := client.Find(ctx, opts.orderRef)
	if err != nil {
		return err
	}
	attempts, err := client.AllAttemptsIfFinished(ctx, found)
	if err != nil {
		return err
	}
	machines, err := client.Finder.MachinesOfOrders(found.Orders)
	if err != nil {
		return err
	}

	remover, err := client.NewFetchedFilesRemover(ctx)
	if err != nil {
		return err
	}
	f := freeFetchedRun{remover: remover, withOutput: opts.withOutput, depotReader: follow.NewDepotReader(client.Depot, client.Finder),
		startedOrdersByMachine: map[string][]wire.OrderRecord{}}
	for _, o := range attempts {
		if o.StartedAt != nil {
			f.startedOrdersByMachine[o.Machine] = append(f.startedOrdersByMachine[o.Machine], o)
		}
	}
	return fanout.CommandSpec{SummaryPrefix: "freeing the files"}.NewListSelection().RunEach(ctx, c, machines, f.deleteFetchedFiles, nil)
}

// freeFetchedRun is the state of one fleet order free.
type freeFetchedRun struct {
	remover                depot.FetchedFilesRemover
	withOutput             bool
	depotReader            *follow.DepotReader
	startedOrdersByMachine map[string][]wire.OrderRecord // the orders that started, by machine ID
}

func (f freeFetchedRun) deleteFetchedFiles(ctx context.Context, one *fanout.MachineCall) (fanout.Outcome, error) {
	attempts := f.startedOrdersByMachine[one.ID]
	if len(attempts) > 0 && !f.depotReader.Reaches(one.Machine) {
		return fanout.Outcome{}, fault.New(fault.Refused, "no_address",
			"cannot locate the fetched files without the machine's encryption key, so they remain until they expire")
	}

	remove, nothingFreed := f.remover.Remove, "no fetched files in the depot; to free output, add --output"
	if f.withOutput {
		remove, nothingFreed = f.remover.RemoveWithOutput, "no fetched files or output in the depot"
	}

	var total int64
	for _, o := range attempts {
		for _, slot := range f.depotReader.UploadSlots(ctx, one.ID, o.ID, o.ExpiresAt.Time) {
			freed, err := remove(ctx, slot)
			if err != nil {
				return fanout.Outcome{}, localstate.WrapDepotError(err)
			}
			total += freed
		}
	}

	if total == 0 {
		return fanout.Outcome{Description: nothingFreed}, nil
	}
	return fanout.Outcome{Description: fmt.Sprintf("freed %d bytes", total)}, nil
}
