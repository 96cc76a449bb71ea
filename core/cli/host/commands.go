// Package host has the commands for the SSH destinations of machines: fleet host and fleet ssh-config.
package host

import (
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
)

// Commands returns the commands of this package.
func Commands(b installenv.Build) []*command.Command {
	return []*command.Command{
		hostCommand(b),
		sshConfigCommand(),
	}
}
