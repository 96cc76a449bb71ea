package agent

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
)

func startCommand(via reach.Reach) *command.Command {
	spec := fanout.CommandSpec{DryRunVerb: "start", NeedsSSHLink: true}
	return &command.Command{
		Name:      "start",
		ArgsUsage: "MACHINE…|SELECTOR",
		Summary:   "start a stopped agent",
		MaxArgs:   -1,
		Flags:     command.JSONFlags(true).With(spec.Flags()...),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error {
			return changeStateOfSelected(ctx, c, via, spec, startAgent)
		}),
	}
}

func startAgent(ctx context.Context, agent *reach.Agent) (*wire.AgentStatus, error) {
	return agent.Target.StartOrStopAgent(ctx, "start")
}
