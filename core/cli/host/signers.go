package host

import (
	"slices"
	"strconv"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/operator/fanout"
)

var signersSpec = fanout.Spec{Does: "read or change its signers", Several: true, Linked: true}

func signersCommand(b Build) *command.Command {
	return &command.Command{
		Name:    "signers",
		Summary: "manage the SSH keys that may sign orders for machines",
		Help: `A machine runs an order only if one of its signers signed it. A signer can also sign a new URL
or root certificate of the plane (fleet rotate url, fleet rotate ca), unless it was added with
--orders-only. The plane cannot change the signers, so these commands connect over SSH, or
leave a signed order with --or-order.`,
		Sub: []*command.Command{signersListCommand(b), signersAddCommand(b), signersRemoveCommand(b)},
	}
}

// signersFlags returns the flags of a subcommand that has these flags of its own.
func signersFlags(own ...command.Flag) command.Flags {
	return slices.Concat(command.JSONFlags(true), own, signersSpec.Flags())
}

// maxSigners is the maximum size of a key file, in bytes.
const maxSigners = 64 << 10

// changeNumber returns the flag that tells agentd where a change of the signers stands among all changes (R37).
func changeNumber() string { return "--number=" + strconv.FormatInt(time.Now().UnixMilli(), 10) }
