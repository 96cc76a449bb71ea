package cli

import (
	"context"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// restartWaitTimeout is how long `agentd restart` waits for the new process.
const restartWaitTimeout = 30 * time.Second

func restartCommand() *command.Command {
	return &command.Command{Name: "restart", Summary: "restart the running agent", Flags: command.JSONFlags(false),
		Help: "Running sessions continue. The command can run as an order.",
		Run:  withDirs(runRestart)}
}

func runRestart(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
	agent := newMintClient(d.Runtime)
	var before wire.AgentStatus
	if err := agent.call(ctx, "POST", wire.PathRestart, nil, &before); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, restartWaitTimeout)
	defer cancel()

	for {
		var now wire.AgentStatus
		err := agent.call(ctx, "GET", wire.PathStatus, nil, &now)
		if err == nil && now.RestartedSince(&before) {
			return c.PrintResult(now, nil, func() error { return printStatus(c.Stdout, now) })
		}
		select {
		case <-ctx.Done():
			return fault.New(fault.NotYet, "not_restarted", "the agent is not responding after the restart")
		case <-time.After(100 * time.Millisecond):
		}
	}
}
