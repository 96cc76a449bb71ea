package ordercmd

import (
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
)

func Command(via reach.Reach) *command.Command {
	return &command.Command{Name: "order", Summary: "leave commands for machines that are offline or that SSH does not reach",
		Help: `An order is a command that waits at the plane until its machine fetches it. Only the
machine can read it. It runs the command only if one of its signers signed the order (fleet
help signers).

ORDER is the ID of an order, or MACHINE/ID if several machines have an order with this ID.

An order waits, is claimed by the machine, and then runs until it is done. It can also end
as refused, with a code that says why the machine does not run it, as cancelled, or as
expired. An interrupted order was started, but its result is not known.`,
		Sub: []*command.Command{orderListCommand(), orderShowCommand(via), orderWaitCommand(), orderCancelCommand(), orderOutputCommand(via)},
	}
}
