// Package rotate has fleet rotate and fleet drill, which replace credentials, the gate token, and the plane's URL and
// root.
package rotate

import "fleet.example/fleet/core/command"

// Commands returns the commands of this package.
func Commands() []*command.Command {
	return []*command.Command{
		drillCommand(),
		rotateCommand(),
	}
}
