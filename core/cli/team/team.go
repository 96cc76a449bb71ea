package team

import (
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
)

// Command returns fleet team.
func Command(b installenv.Build) *command.Command {
	return &command.Command{
		Name:    "team",
		Summary: "share machines with your team",
		Help: `A team's directory has the plane's URL and pin, the depot, people's public keys, and each machine's
link, pins and address for orders. It has no readable secret, and its entries are signed. Commands such as
install, trust, rename and delete keep it current. The built-in depot brings it to your colleagues. With a
bucket or without a depot, you commit, push and pull it.

An administrator signs the list of members, and fleet team sync makes the machines' signers
follow that list.`,
		Replaceable: true,
		Sub: []*command.Command{
			initCommand(), useCommand(), statusCommand(), addCommand(b), addKeyCommand(b), replaceKeyCommand(b), removeCommand(b),
			syncCommand(b), mergeCommand(b), upgradeCommand(b), saveCommand(), allowCommand(), forgetCommand(),
			backupCommand(), recoverCommand(),
		},
	}
}
