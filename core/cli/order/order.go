package order

import (
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/remote/reach"
)

func orderCommand(via reach.Reach) *command.Command {
	return &command.Command{Name: "order", Summary: "leave commands for machines, and follow or cancel them",
		Help: `An order is a command that waits at the plane until its machine fetches it. Only the
machine can read it. It runs the command only if one of its signers signed the order (fleet
help signers). The orders of one fleet run or fleet order submit are a batch.

ORDER has these forms:

  ID          a whole batch: yours, or else the only one with this ID
  PERSON:ID   the batch of a colleague
  MACHINE/ID  one order; with the ID of a batch, the machine's current order

If an ID stands for exactly one order, the commands treat it as that order.

An order waits, is claimed by the machine, and then runs until it is done. It can also end
as refused, with a code that says why the machine does not run it, as cancelled, or as
expired. An interrupted order was started, but its result is not known.`,
		Sub: []*command.Command{submitCommand(via), retryCommand(via), cancelCommand(via), dismissCommand(), hiddenRunCommand(via), outputCommand(via),
			listCommand(), showCommand(via), waitCommand()},
	}
}
