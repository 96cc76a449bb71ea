// Package install has the commands that bring a machine into the fleet and take it out: test, install, approve,
// deny, admit and uninstall. It also has setup, which begins with the server.
package install

import (
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/workstation/env"
)

// Commands returns the commands of this package.
func Commands(b env.Build) []*command.Command {
	return []*command.Command{
		admitCommand(b),
		approveCommand(b),
		denyCommand(b),
		installCommand(b),
		setupCommand(b),
		testCommand(b),
		uninstallCommand(b),
	}
}
