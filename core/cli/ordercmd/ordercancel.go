package ordercmd

import (
	"context"

	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/wire"
)

func orderCancelCommand() *command.Command {
	return &command.Command{
		Name:    "cancel",
		Args:    "ORDER",
		Summary: "cancel an order that waits",
		Help:    "An order that the machine has already claimed cannot be cancelled. To end its command, use fleet kill.",
		Min:     1,
		Max:     1,
		Flags:   command.JSONFlags(false),
		Run:     runOrderCancel,
	}
}

func runOrderCancel(ctx context.Context, c *command.Call) error {
	client, o, err := lookUp(ctx, c, c.Arg(0))
	if err != nil {
		return err
	}
	defer client.Close()
	if o.State == wire.OrderRunning {
		return fault.New(fault.Refused, wire.CodeConflict, "cannot cancel the order %s, because it is already running", orderName(o)).
			WithHint("fleet sessions %s shows its session, and fleet kill ends it", command.Quote(view.MachineName(o.MachineName, o.Machine)))
	}
	cancelled, err := client.CancelOrder(ctx, o.Machine, o.ID)
	if err != nil {
		return err
	}
	cancelled.Argv = o.Argv
	if c.WantsJSON() {
		return printOrder(c, cancelled)
	}
	_, err = c.Stdout.Printf("%s  %s\n", orderName(cancelled), cancelled.State)
	return err
}
