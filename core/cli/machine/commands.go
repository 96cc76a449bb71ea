// Package machine has the commands for the plane's records of machines: overview, ls, show, events, wait, rename, label,
// transfer and delete.
package machine

import (
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/remote/reach"
)

// Commands returns the commands of this package.
func Commands(b installenv.Build, via reach.Reach) []*command.Command {
	return []*command.Command{
		deleteCommand(),
		eventsCommand(),
		labelCommand(via),
		lsCommand(),
		overviewCommand(),
		renameCommand(via),
		showCommand(),
		transferCommand(b),
		waitCommand(),
	}
}
