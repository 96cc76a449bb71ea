package host

import (
	"cmp"
	"context"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/cli/ordercmd"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/fanout"
)

type orderCancelOptions struct {
	order   string
	running bool
	signKey string
}

func orderCancelCommand(b Build, via reach.Reach) *command.Command {
	opts := new(orderCancelOptions)
	return &command.Command{
		Name:    "cancel",
		Args:    "ORDER",
		Summary: "cancel an order or a batch",
		Help: `fleet cancels the orders that wait. Orders that their machines have claimed go on, and the exit
code is then 9.

With --running, fleet also signs a request to stop those orders, which the machines fetch from
the plane. A machine obeys if you are one of its signers: the whole job gets SIGTERM, and
SIGKILL ten seconds later. fleet waits up to 20 seconds, and then prints for each order whether
it has ended, or whether the stop was sent, accepted or refused. The exit code is 0 if all
orders have ended, 8 if some have yet to end, and 9 if a stop was refused or cannot be sent.`,
		Min:        1,
		Max:        1,
		Positional: []*string{&opts.order},
		Flags: command.JSONFlags(false).With(
			command.Bool(&opts.running, "running", "also end the orders that run"),
			signKeyFlag(&opts.signKey),
		),
		Run: withEnv(b, func(ctx context.Context, e *env, c *command.Call) error { return runOrderCancel(ctx, e, c, via, opts) }),
	}
}

func runOrderCancel(ctx context.Context, e *env, c *command.Call, via reach.Reach, opts *orderCancelOptions) error {
	o, err := newOrderer(e, via, opts.signKey)
	if err != nil {
		return err
	}
	defer o.close()
	found, err := o.Find(ctx, opts.order)
	if err != nil {
		return err
	}
	if found.Single() && !opts.running {
		return cancelOrder(ctx, c, o.Client, found.Orders[0])
	}

	if err := cancelWaiting(ctx, o.Client, found); err != nil {
		return err
	}
	after, err := o.Find(ctx, opts.order)
	if err != nil {
		return err
	}
	cancellation := newCancellation(found, after)
	if opts.running && len(cancellation.claimed) > 0 {
		err = cancellation.stop(ctx, c, o)
	}
	if printErr := cancellation.print(c, o.Finder); printErr != nil || err != nil {
		return cmp.Or(err, printErr)
	}
	return cancellation.verdict(opts.running)
}

// cancelOrder cancels a single order that waits.
func cancelOrder(ctx context.Context, c *command.Call, client *planeclient.Client, o wire.OrderRecord) error {
	name := view.OrderName(o)
	hint := "to end it: fleet order cancel --running " + command.Quote(name)
	if o.State == wire.OrderRunning {
		return fault.New(fault.Refused, wire.CodeConflict, "cannot cancel the order %s, because it is already running", name).WithHint("%s", hint)
	}
	cancelled, err := client.CancelOrder(ctx, o.Machine, o.ID)
	if isConflict(err) && o.State == wire.OrderClaimed {
		return fault.Of(err).WithHint("%s", hint)
	}
	if err != nil {
		return err
	}
	cancelled.Argv = o.Argv
	if c.WantsJSON() {
		return ordercmd.PrintOrder(c, cancelled)
	}
	_, err = c.Stdout.Printf("%s  %s\n", name, cancelled.State)
	return err
}

func isConflict(err error) bool { return err != nil && fault.Of(err).Code == wire.CodeConflict }

// cancelWaiting cancels the orders that wait. It is no error if a machine has claimed its order meanwhile.
func cancelWaiting(ctx context.Context, client *planeclient.Client, found *ordercmd.Found) error {
	if found.Batch != nil && !found.Single() {
		_, err := client.CancelBatch(ctx, found.Batch.Submitter, found.Batch.ID)
		return err
	}
	var group errgroup.Group
	group.SetLimit(fanout.DefaultParallel)
	for _, o := range found.Orders {
		if o.State != wire.OrderWaiting {
			continue
		}
		group.Go(func() error {
			_, err := client.CancelOrder(ctx, o.Machine, o.ID)
			if isConflict(err) {
				return nil
			}
			return err
		})
	}
	return group.Wait()
}
