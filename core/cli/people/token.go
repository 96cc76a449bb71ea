package people

import "fleet.example/fleet/core/command"

func tokenCommand() *command.Command {
	return &command.Command{
		Name:    "token",
		Summary: "manage automation tokens for scripts",
		Help:    "A token cannot admit, approve or delete machines, and cannot add users or tokens.",
		Sub:     []*command.Command{tokenAddCommand(), tokenLsCommand(), tokenRmCommand()},
	}
}
