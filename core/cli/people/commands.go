// Package people has the commands for logins, users and tokens at the plane: login, logout, whoami, web, person and
// token.
package people

import "fleet.example/fleet/core/command"

// Commands returns the commands of this package.
func Commands(reopen ReopenRestoredFunc, finish FinishKeyReplacementFunc) []*command.Command {
	return []*command.Command{
		loginCommand(reopen, finish),
		logoutCommand(),
		personCommand(),
		tokenCommand(),
		webCommand(),
		whoamiCommand(),
	}
}
