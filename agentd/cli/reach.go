package cli

import (
	"context"
	"fmt"
	"time"

	"fleet.example/fleet/agentd/agent"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// reachCommand returns the command that the running agent starts to verify a change.
func reachCommand() *command.Command {
	return &command.Command{
		Name:      agent.ReachVerb,
		ArgsUsage: "DATA [DEPOT PIN LAG]",
		Summary:   "test the connection to the plane or a depot, as the agent would after a restart",
		Hidden:    true,
		RunRaw: func(ctx context.Context, std command.IO, args []string) int {
			var to wire.ReachabilityRequest
			var lag time.Duration
			var malformed error
			if len(args) == 4 {
				to = wire.ReachabilityRequest{DepotURL: args[1], DepotPin: args[2]}
				lag, malformed = time.ParseDuration(args[3])
			}

			hasRightCount := len(args) == 1 || len(args) == 4
			if malformed != nil || !hasRightCount {
				return fault.Usage
			}

			if err := agent.ReachWithStoredConfig(ctx, args[0], to, lag); err != nil {
				fmt.Fprintln(std.Stderr, err)
				return fault.Unreachable
			}

			return 0
		},
	}
}
