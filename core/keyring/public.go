package keyring

import (
	"fmt"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
)

// MaxFile is the maximum size of a key file, in bytes.
const MaxFile = 64 << 10

// ReadSigners reads the file that --signers names.
func ReadSigners(c *command.Call, file string) ([]wire.Signer, error) {
	return ReadPublicKeys(c, "--signers", file)
}

// ReadPublicKeys reads the public keys in the file that a flag or an argument names.
func ReadPublicKeys(c *command.Call, flag, file string) ([]wire.Signer, error) {
	text, err := artifact.ReadFileLimited(file, 256<<10)
	if err != nil {
		return nil, fmt.Errorf("cannot read the signers: %w", err)
	}
	return ParseSigners(c, flag, file, text)
}

// ParseSigners reads the list of signers in the file that a flag names, and prints the warnings about it.
func ParseSigners(c *command.Call, flag, file string, text []byte) ([]wire.Signer, error) {
	keys, warnings, err := signerfile.ParseStrict(text)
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
