package signers

import (
	"slices"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/remote/fanout"
)

var signersSpec = fanout.CommandSpec{DryRunVerb: "read or change its signers", NeedsSSHLink: true, NoOfflineSelection: true}

// Command returns fleet signers.
func Command(b installenv.Build) *command.Command {
	return &command.Command{
		Name:    "signers",
		Summary: "manage the SSH keys that may sign orders for machines",
		Help: `A machine runs an order only if one of its signers signed it. A signer that may run any command
controls the agent's account, and can therefore change the signers too. For a script, a CI job
or a coding agent, create a limited key with --allow. In a team, use fleet team add and fleet
team rm instead.

A signer with full access can also sign a new URL or root certificate for the plane (fleet
rotate url, fleet rotate ca). The plane cannot change the signers, so add and rm connect over
SSH, or queue a signed order.`,
		Sub: []*command.Command{listCommand(b), addCommand(b), removeCommand(b)},
	}
}

// signersFlags returns the flags of a subcommand that has these flags of its own.
func signersFlags(own ...command.Flag) command.Flags {
	return slices.Concat(command.JSONFlags(true), own, signersSpec.Flags())
}
