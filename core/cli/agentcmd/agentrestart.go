package agentcmd

import (
	"context"
	"time"

	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/fanout"
)

// Restart returns the work of fleet restart on one machine.
func Restart(via reach.Reach) fanout.Do {
	return func(ctx context.Context, one *fanout.One) (fanout.Outcome, error) {
		return changeStateOf(ctx, one, via, restartAgent)
	}
}

func restartAgent(ctx context.Context, agent *reach.Agent) (*wire.AgentStatus, error) {
	before, err := agent.Restart(ctx)
	if f := fault.Of(err); reach.Unreachable(err) && f.Code != "stopped" { // the agent does not answer, and no person has stopped it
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
		if err == nil && s.RestartedSince(before) {
			return s, nil
		}
		if agentclient.LoginRefused(err) {
			return nil, err
		}
		select {
		case <-ctx.Done():
			return nil, fault.New(fault.NotYet, "not_restarted", "the agent does not answer after the restart")
		case <-time.After(100 * time.Millisecond):
		}
	}
}
