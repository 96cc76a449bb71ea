package agent

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
)

func stopCommand(via reach.Reach) *command.Command {
	var viaDepot bool
	spec := fanout.CommandSpec{DryRunVerb: "stop", NeedsSSHLink: true}
	return &command.Command{
		Name:      "stop",
		ArgsUsage: "MACHINE…|SELECTOR",
		Summary:   "stop the agent of a machine",
		Help:      "The agent tells the plane that it is stopping. It stays stopped until you run fleet start, even after a reboot, login, install or update. Running sessions continue.",
		MaxArgs:   -1,
		Flags:     command.JSONFlags(true).With(spec.Flags()...).With(command.Bool(&viaDepot, "via-depot", "").Hidden()),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error {
			if viaDepot {
				return fault.New(fault.Refused, wire.CodeForbidden, "cannot stop an agent over a relayed connection, because you could not start it again").
					WithHint("to stop the machine from accepting work, use fleet drain")
			}
			return changeStateOfSelected(ctx, c, via, spec, stopAgent)
		}),
	}
}

func stopAgent(ctx context.Context, agent *reach.Agent) (*wire.AgentStatus, error) {
	status, err := agent.Stop(ctx, wire.ReasonPerson)
	if reach.IsAgentUnreachable(err) || fault.CodeOf(err) == tooold.CodeAgent {
		return agent.Target.StartOrStopAgent(ctx, "stop") // records the stop even if the agent is not running
	}
	return status, err
}
