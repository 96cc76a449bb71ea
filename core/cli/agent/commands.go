// Package agent has the commands that look after the agent of a machine: start, stop, restart, drain, undrain, probe,
// checks, proxy, update and rollback.
package agent

import (
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/workstation/env"
	"fleet.example/fleet/core/workstation/meet"
	"fleet.example/fleet/core/workstation/reach"
)

// Commands returns the commands of this package.
func Commands(b env.Build, via reach.Reach) []*command.Command {
	return append(meet.Commands(via, meetingCommands),
		probeCommand(via),
		proxyCommand(b),
		restartCommand(via),
		rollbackCommand(b),
		startCommand(via),
		stopCommand(via),
		updateCommand(b),
	)
}

// meetingCommands work over a meeting too.
func meetingCommands(via reach.Reach) []*command.Command {
	return []*command.Command{checksCommand(via), drainCommand(via), undrainCommand(via)}
}
