package order

import (
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/remote/reach"
)

func orderCommand(via reach.Reach) *command.Command {
	return &command.Command{Name: "order", Summary: "queue commands for machines, and follow or cancel them",
		Help: `An order is a command that waits at the plane until its machine fetches it. Only that machine
can read the order, and it runs the command only if one of its signers signed it (fleet help
signers). The orders from a single fleet run or fleet order submit form a batch.

ORDER takes one of these forms:

  ID          a whole batch: yours, or otherwise the only one with this ID
  PERSON:ID   a colleague's batch
  MACHINE/ID  one order; with a batch ID, the machine's current order

If an ID refers to exactly one order, commands treat it as that order.

An order waits, is claimed by the machine, and then runs until it is done. It can also be
cancelled, expire, or be refused, with a code that explains why the machine did not run it. An
interrupted order started, but its result is unknown.`,
		Sub: []*command.Command{submitCommand(via), retryCommand(via), cancelCommand(via), dismissCommand(), hiddenRunCommand(via), outputCommand(via),
			freeCommand(via), listCommand(), showCommand(via), waitCommand()},
	}
}
