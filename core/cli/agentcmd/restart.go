package agentcmd

import (
	"context"
	"time"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire"
)

func restartCommand(via reach.Reach) *command.Command {
	spec := fanout.Spec{Does: "restart", Linked: true}
	return &command.Command{
		Name:    "restart",
		Args:    "MACHINE|SELECTOR",
		Summary: "restart the agent of a machine",
		Help:    "Running sessions continue. If the agent is not running, fleet starts it, unless a person stopped it. In that case, use fleet start.",
		Max:     1,
		Flags:   command.JSONFlags(true).With(spec.Flags()...),
		Run:     func(ctx context.Context, c *command.Call) error { return changeState(ctx, c, via, spec, restartAgent) },
	}
}

func restartAgent(ctx context.Context, agent *reach.Agent) (*wire.AgentStatus, error) {
	before, err := agent.Restart(ctx)
	if f := fault.Of(err); f != nil && f.Exit == fault.Unreachable { // the agent does not answer, and no person has stopped it
		return agent.Target.Control(ctx, "restart")
	}
	if err != nil {
		return nil, err
	}
	return awaitRestart(ctx, agent.Client, before)
}

// restartWait is how long fleet waits for a restarted agent.
const restartWait = 30 * time.Second

// awaitRestart waits until the new agent process answers.
func awaitRestart(ctx context.Context, a *agentclient.Client, before *wire.AgentStatus) (*wire.AgentStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, restartWait)
	defer cancel()
	for {
		s, err := a.Status(ctx)
		if err == nil && isNewProcess(before, s) {
			return s, nil
		}
		select {
		case <-ctx.Done():
			return nil, fault.New(fault.NotYet, "not_restarted", "the agent does not answer after the restart")
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// isNewProcess reports whether two answers come from different processes.
func isNewProcess(before, after *wire.AgentStatus) bool {
	if after.PID != before.PID {
		return true
	}
	return after.StartedAt != nil && before.StartedAt != nil && !after.StartedAt.Equal(before.StartedAt.Time)
}
