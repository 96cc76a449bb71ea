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
		Help: `A team's directory contains the plane's URL and pin, the depot, the members' public keys, and
each machine's link, pins and encryption key. It contains no unencrypted secrets, and its
entries are signed. Commands such as install, trust, rename and delete keep it up to date. The
built-in depot shares it with your colleagues. If you use a bucket or have no depot, you commit,
push and pull it yourself.

An administrator signs the member list, and fleet team sync updates the machines' signers to
match it.`,
		ExternalMayReplace: true,
		Sub: []*command.Command{
			initCommand(), useCommand(), statusCommand(), addCommand(b), addOwnKeyCommand(b), replaceKeyCommand(b), removeCommand(b),
			syncCommand(b), mergeCommand(b), upgradeCommand(b), saveCommand(), allowLinkProgramsCommand(), forgetCommand(),
			keyBackupCommand(), recoverCommand(), stolenCommand(b),
		},
	}
}
