package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
)

// The secret of the signing key has a file of its own, so it outlasts the journal of orders. The key also depends on the
// installation ID, so a copied disk that gets a new ID has a new key.

const seedPrefix = "fk_"

func isSigningKeySeed(content []byte) bool {
	return len(content) > 40 && strings.HasPrefix(string(content), seedPrefix) && strings.HasSuffix(string(content), "\n")
}

var errSeedDamaged = errors.New("the signing key is damaged")

func readSigningKeySeed(data string) (secret.Text, error) {
	content, err := durable.ReadPrivate(filepath.Join(data, agentpath.SigningKeyFile), 256)
	if err != nil {
		return secret.Text{}, fmt.Errorf("cannot read the signing key: %w", err)
	}
	if !isSigningKeySeed(content) {
		return secret.Text{}, errSeedDamaged
	}
	return secret.FromString(string(content)), nil
}

// LoadSigningKey returns the key with which the machine signs what it says (R37).
func LoadSigningKey(data string) (*machinekey.Key, error) {
	seed, err := readSigningKeySeed(data)
	if err != nil {
		return nil, err
	}
	return machinekey.Derive(seed, OrderAudience(data))
}

// ensureSigningKey creates the key's secret if it is missing or damaged. The caller has tried RepairDataFiles.
func ensureSigningKey(data string) error {
	_, err := readSigningKeySeed(data)
	if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errSeedDamaged) {
		return err
	}
	return durable.WriteFile(filepath.Join(data, agentpath.SigningKeyFile), []byte(secret.New(seedPrefix).Reveal()+"\n"), 0o600)
}

// signingKey returns the machine's key, or nil. It derives the key at the first use, which saves an idle agent memory.
func (a *Agent) signingKey() *machinekey.Key {
	if key := a.cachedSigningKey.Load(); key != nil {
		return key
	}
	key, err := LoadSigningKey(a.Dirs.Data)
	if err != nil {
		return nil
	}
	a.cachedSigningKey.Store(key)
	return key
}

func (a *Agent) publicSigningKey() string {
	if key := a.signingKey(); key != nil {
		return string(key.Public())
	}
	return ""
}

// signReadmission implements checkin.Loop.SignReadmission.
func (a *Agent) signReadmission(planeURL string, req *wire.Readmission) error {
	key, err := LoadSigningKey(a.Dirs.Data)
	if err != nil {
		return err
	}
	installation, err := durable.ReadPrivate(filepath.Join(a.Dirs.Data, agentpath.InstallationFile), 256)
	if err != nil {
		return fmt.Errorf("cannot read the installation ID: %w", err)
	}

	req.InstallationDigest = secret.FromString(string(installation)).Digest().Hex()
	req.Signature, err = join.SignReadmission(key, planeURL, *req)
	return err
}
