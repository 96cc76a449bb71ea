package agent

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
)

func undrainCommand(via reach.Reach) *command.Command {
	spec := fanout.CommandSpec{DryRunVerb: "undrain", NeedsSSHLink: true}
	return &command.Command{
		Name:      "undrain",
		ArgsUsage: "MACHINE…|SELECTOR",
		Summary:   "allow new sessions on a machine again",
		MaxArgs:   -1,
		Flags:     command.JSONFlags(true).With(spec.Flags()...),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error {
			return changeStateOfSelected(ctx, c, via, spec, undrainAgent)
		}),
	}
}

func undrainAgent(ctx context.Context, agent *reach.Agent) (*wire.AgentStatus, error) {
	return agent.Undrain(ctx)
}
