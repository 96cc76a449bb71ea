package ordercmd

import (
	"context"
	"time"

	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/wire"
)

type orderWaitOptions struct {
	order   string
	timeout time.Duration
}

func orderWaitCommand() *command.Command {
	opts := new(orderWaitOptions)
	return &command.Command{Name: "wait", Args: "ORDER", Summary: "wait until an order has ended", Min: 1, Max: 1, FailureExit: fault.ExecFailure,
		Help: `The exit code is that of the command, or 255 if the command did not run or fleet itself failed.
An interrupt ends only this command. The order stays.`,
		Flags:      append(command.JSONFlags(false), command.Duration(&opts.timeout, "timeout", 0, "give up after `D`; 0 means no limit")),
		Positional: []*string{&opts.order},
		Run:        opts.run}
}

func (opts *orderWaitOptions) run(ctx context.Context, c *command.Call) error {
	client, o, err := lookUp(ctx, c, opts.order)
	if err != nil {
		return err
	}
	defer client.Close()
	ended, err := AwaitOrder(ctx, client, o, opts.timeout, 1)
	if err != nil {
		return err
	}
	ended.Argv = o.Argv
	if c.WantsJSON() {
		if err := printOrder(c, ended); err != nil {
			return err
		}
	}
	exit, err := OrderExit(ended)
	if err == nil && exit != 0 {
		return &command.Exit{Status: exit}
	}
	return err
}

// AwaitOrder polls the plane until the order ends or the time limit expires. A limit of 0 means no limit.
// AwaitOrder keeps retrying if the plane is unreachable. "orders" is the number of orders that fleet is
// waiting for at once: the more there are, the less often each is polled.
func AwaitOrder(ctx context.Context, client *planeclient.Client, o wire.OrderRecord, limit time.Duration, orders int) (wire.OrderRecord, error) {
	slow := max(ask.LongestPause, time.Duration(orders)*20*time.Millisecond)
	within := ctx
	if limit > 0 {
		var cancel context.CancelFunc
		within, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	for look := ask.FirstPause; !wire.OrderEnded(o.State); look = min(look*3/2, slow) {
		select {
		case <-within.Done():
		case <-time.After(look):
		}
		next, err := client.Order(within, o.Machine, o.ID)
		switch {
		case err == nil:
			o = next
		case ctx.Err() != nil:
			return o, fault.New(fault.Interrupted, fault.CodeCanceled, "interrupted; the order was not cancelled").WithHint("fleet order wait %s", command.Quote(orderName(o)))
		case within.Err() != nil:
			return o, fault.New(fault.NotYet, "not_yet", "the order %[2]s has not ended within %[1]v: it is %[3]s", limit, orderName(o), orderState(o))
		case fault.Of(err).Exit != fault.Unreachable:
			return o, err
		}
	}
	return o, nil
}

// OrderExit returns the exit code of a finished order. It returns an error if the command did not run or the
// exit code is unknown.
func OrderExit(o wire.OrderRecord) (int, error) {
	if o.State == wire.OrderDone && o.Exit != nil {
		return *o.Exit, nil
	}
	code := o.Code
	if code == "" {
		code = o.State
	}
	f := fault.New(fault.Refused, code, "the order %s did not run: it is %s", orderName(o), orderState(o))
	if o.State == wire.OrderInterrupted || o.State == wire.OrderDone {
		f = fault.New(fault.Failure, code, "the order %s is %s, and its exit code is not known", orderName(o), orderState(o))
	}
	f.Hint = orderRemedy(o)
	return 0, f
}

// orderRemedy returns a hint for an order that the machine refused, or "" if there is no useful hint.
func orderRemedy(o wire.OrderRecord) string {
	name := command.Quote(view.MachineName(o.MachineName, o.Machine))
	switch o.Code {
	case wire.OrderSignerUnknown:
		return "the machine does not accept the key that signed the order; to accept yours: fleet signers add " + name
	case wire.OrderUnreadable, wire.OrderNotForMachine, wire.OrderJournalLost:
		return "the machine was installed again or lost its key for orders; connect to it once, for example with fleet sessions " + name + ", and submit the order again with a new ID\n" +
			"without SSH: run agentd id --audience on the machine, and then run this on your computer, with that output as VALUE: fleet host audience " + name + " VALUE"
	case wire.OrderWorkspaceMissing:
		return "fleet workspace ls " + name + " lists the workspaces"
	}
	return ""
}
