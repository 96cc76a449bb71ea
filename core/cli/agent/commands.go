// Package agent has the commands that look after the agent of a machine: start, stop, restart, drain, undrain, probe,
// proxy, update and rollback.
package agent

import (
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/workstation/env"
	"fleet.example/fleet/core/workstation/meet"
	"fleet.example/fleet/core/workstation/reach"
)

// Commands returns the commands of this package.
func Commands(b env.Build, via reach.Reach) []*command.Command {
	return append(meet.Commands(via, drainCommands),
		probeCommand(via),
		proxyCommand(b),
		restartCommand(via),
		rollbackCommand(b),
		startCommand(via),
		stopCommand(via),
		updateCommand(b),
	)
}

// drainCommands work over a meeting too, because a drained machine starts no session.
func drainCommands(via reach.Reach) []*command.Command {
	return []*command.Command{drainCommand(via), undrainCommand(via)}
}
