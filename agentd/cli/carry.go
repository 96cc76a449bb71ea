package cli

import (
	"context"

	"fleet.example/fleet/agentd/orderrun"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// orderCarrierCommand returns the command that a session host starts for an order with files or phases.
func orderCarrierCommand() *command.Command {
	return &command.Command{
		Name:      shim.CarryVerb,
		ArgsUsage: "DIR RUNTIME CGROUP",
		Summary:   "transfer the files of an order, and run its phases",
		Hidden:    true,
		RunRaw: func(_ context.Context, std command.IO, args []string) int {
			if len(args) == 1 && args[0] == orderrun.SupportsPhasesArg {
				return 0
			}
			if len(args) != 3 {
				return fault.Usage
			}

			agent := newMintClient(args[1])
			reach := func(ctx context.Context, to wire.ReachabilityRequest) error {
				return agent.call(ctx, "POST", wire.PathOrderReach, to, nil)
			}
			status := func(ctx context.Context) (s wire.AgentStatus, err error) {
				err = agent.call(ctx, "GET", wire.PathStatus, nil, &s)
				return s, err
			}

			return orderrun.Main(orderrun.Session{AgentStatus: status, Dir: args[0], CgroupDir: args[2], Stderr: std.Stderr, ReachViaAgent: reach})
		},
	}
}
