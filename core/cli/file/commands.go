// Package file has the commands for the files of a machine: fleet file and fleet cp.
package file

import (
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/remote/reach"
)

// Commands returns the commands of this package.
func Commands(via reach.Reach) []*command.Command {
	return []*command.Command{
		cpCommand(via),
		fileCommand(via),
	}
}
