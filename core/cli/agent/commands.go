// Package agent has the commands that look after the agent of a machine: start, stop, restart, drain, undrain, probe,
// checks, proxy, update and rollback.
package agent

import (
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/relay"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/remote/reach"
)

// Commands returns the commands of this package.
func Commands(b installenv.Build, via reach.Reach) []*command.Command {
	return append(relay.WrapCommands(via, relayCapableCommands),
		probeCommand(via),
		proxyCommand(b),
		restartCommand(via),
		rollbackCommand(b),
		startCommand(via),
		stopCommand(via),
		updateCommand(b),
	)
}

// relayCapableCommands returns the commands that also work over a relayed connection.
func relayCapableCommands(via reach.Reach) []*command.Command {
	return []*command.Command{checksCommand(via), drainCommand(via), undrainCommand(via)}
}
