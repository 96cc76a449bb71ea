package cli

import (
	"fmt"
	"path/filepath"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/artifact"
	"fleet.example/fleet/core/durable"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/place"
)

// readSigners returns the public keys from the --signers file in their storage format, or nil if no file is
// given. A machine that is not admitted yet falls back to --initial-signers. An admitted machine ignores
// --initial-signers, so that rerunning a bundle cannot undo later changes to the signers.
func (e *enrolling) readSigners(admitted bool) ([]byte, error) {
	flag := "signers"
	file := e.opts.signers
	if file == "" && !admitted {
		flag = "initial-signers"
		file = e.opts.initialSigners
	}
	if file == "" {
		return nil, nil
	}
	b, err := artifact.ReadFile(file, maxKeyFile)
	if err != nil {
		return nil, fmt.Errorf("cannot read the signers: %w", err)
	}
	keys, err := artifact.ParseSigners(b)
	if err != nil {
		return nil, fault.Usagef("--%s: %s: %s", flag, file, err)
	}
	if len(keys) == 0 {
		return nil, fault.Usagef("--%s: %s contains no public key", flag, file)
	}
	return keys.Format(), nil
}

// writeSigners stores the keys whose signed statements this machine accepts. If `keys` is nil, the stored keys
// are left unchanged.
func (e *enrolling) writeSigners(keys []byte) error {
	file := filepath.Join(e.dirs.Data, credential.SignersFile)
	if keys == nil {
		if have, err := artifact.LoadSigners(file); err == nil && len(have) > 0 {
			e.Notef("this machine keeps its signers (%s); to replace them, use --signers FILE", have)
			return nil
		}
		e.Notef("without --signers FILE, this machine accepts no orders, and no new URL or root certificate for the plane")
		return nil
	}
	// Also remove the keys that can sign only orders, because the signers that are being replaced added them.
	err := durable.Remove(filepath.Join(e.dirs.Data, place.OrderSignersFile))
	if err == nil {
		err = durable.WriteFile(file, keys, 0o600)
	}
	if err != nil {
		return fmt.Errorf("cannot write the signers: %w", err)
	}
	return nil
}

// withAdmitter adds the key of the person who admitted the machine to its first signers. "key" is "" if it is not
// known. A list from --signers stays as it is.
func (e *enrolling) withAdmitter(signers []byte, key string) ([]byte, error) {
	if key == "" || e.opts.signers != "" {
		return signers, nil
	}
	keys, err := artifact.ParseSigners([]byte(string(signers) + key + "\n"))
	if err != nil {
		return nil, fmt.Errorf("cannot read the key of the person who admitted the machine: %w", err)
	}
	var distinct artifact.Signers
	for _, k := range keys {
		distinct = distinct.Add(k)
	}
	return distinct.Format(), nil
}
