// Package file has the commands for the files of a machine: fleet file and fleet cp.
package file

import (
	"fleet.example/fleet/core/cli/support/reach"
	"fleet.example/fleet/core/command"
)

// Commands returns the commands of this package.
func Commands(via reach.Reach) []*command.Command {
	return []*command.Command{
		cpCommand(via),
		fileCommand(via),
	}
}
