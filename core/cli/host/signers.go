package host

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/fanout"
)

var signersSpec = fanout.Spec{Does: "read or change its signers", Linked: true}

func signersCommand(b Build) *command.Command {
	return &command.Command{
		Name:    "signers",
		Summary: "manage the SSH keys that may sign orders for machines",
		Help: `A machine runs an order only if one of its signers signed it. A signer that may run any command
has the agent's account, and can change the signers too. Give a script, a CI job or a coding
agent a limited key: fleet signers add --allow.

A full signer can also sign a new URL or root certificate of the plane (fleet rotate url, fleet
rotate ca). The plane cannot change the signers, so add and rm connect over SSH, or leave a signed
order with --or-order.`,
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

// readSigners reads the file that --signers names.
func readSigners(c *command.Call, file string) ([]wire.Signer, error) {
	return readKeyFile(c, "--signers", file)
}

// readKeyFile reads the public keys in the file that a flag or an argument names.
func readKeyFile(c *command.Call, flag, file string) ([]wire.Signer, error) {
	text, err := artifact.ReadFile(file, 256<<10)
	if err != nil {
		return nil, fmt.Errorf("cannot read the signers: %w", err)
	}
	return parseSigners(c, flag, file, text)
}

// parseSigners reads the list of signers in the file that a flag names, and prints the warnings about it.
func parseSigners(c *command.Call, flag, file string, text []byte) ([]wire.Signer, error) {
	keys, warnings, err := signerfile.Read(text)
	switch {
	case err != nil:
		return nil, fault.Usagef("%s: %s: %s", flag, file, err)
	case len(keys) == 0:
		return nil, fault.Usagef("%s: %s contains no public key", flag, file)
	}
	for _, warning := range warnings {
		c.Notef("warning: %s: %s", file, warning)
	}
	return keys, nil
}
