package localcmd

import "fleet.example/fleet/core/command"

// Commands returns the commands of this package, without the programs on PATH.
func Commands(version string) []*command.Command {
	return []*command.Command{configCommand(), hostCommand(), muxCommand(), sshConfigCommand(), versionCommand(version)}
}
