package cli

import (
	"context"

	"fleet.example/fleet/agentd/carry"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
)

// carryCommand returns the command that a session host starts for an order with files.
func carryCommand() *command.Command {
	return &command.Command{
		Name:    shim.CarryVerb,
		Args:    "DIR CMD…",
		Summary: "transfer the files of an order, and run its command",
		Hidden:  true,
		Raw: func(ctx context.Context, std command.IO, args []string) int {
			if len(args) < 2 {
				return fault.Usage
			}
			return carry.Main(ctx, args[0], args[1:], std.Stderr)
		},
	}
}
