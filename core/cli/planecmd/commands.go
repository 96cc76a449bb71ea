package planecmd

import "fleet.example/fleet/core/command"

// Commands returns the commands of this package.
func Commands() []*command.Command {
	return []*command.Command{
		auditCommand(),
		deleteCommand(),
		drillCommand(),
		labelCommand(),
		logoutCommand(),
		lsCommand(),
		overviewCommand(),
		personCommand(),
		renameCommand(),
		rotateCommand(),
		showCommand(),
		tokenCommand(),
		transferCommand(),
		waitCommand(),
		webCommand(),
		whoamiCommand(),
	}
}
