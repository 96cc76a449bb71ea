// Package host has the commands for the SSH destinations of machines: fleet host and fleet ssh-config.
package host

import (
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/workstation/env"
)

// Commands returns the commands of this package.
func Commands(b env.Build) []*command.Command {
	return []*command.Command{
		hostCommand(b),
		sshConfigCommand(),
	}
}
