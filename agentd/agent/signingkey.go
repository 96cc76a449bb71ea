package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/place"
)

// The secret of the signing key has a file of its own, so it outlasts the journal of orders. The key also depends on the
// installation ID, so a copied disk that gets a new ID has a new key.

const seedPrefix = "fk_"

func isSeed(content []byte) bool {
	return len(content) > 40 && strings.HasPrefix(string(content), seedPrefix) && strings.HasSuffix(string(content), "\n")
}

// SigningKey returns the key with which the machine signs what it says (R37).
func SigningKey(data string) (*machinekey.Key, error) {
	content, err := durable.ReadPrivate(filepath.Join(data, place.SigningKeyFile), 256)
	if err != nil {
		return nil, fmt.Errorf("cannot read the signing key: %w", err)
	}
	if !isSeed(content) {
		return nil, errSeedDamaged
	}
	return machinekey.Derive(secret.Of(string(content)), OrderAudience(data))
}

var errSeedDamaged = errors.New("the signing key is damaged")

// CreateSigningKey is like SigningKey, but creates the key if it is missing or damaged, and has no usable copy.
func CreateSigningKey(data string) (*machinekey.Key, error) {
	key, err := SigningKey(data)
	if err != nil {
		Repair(data) // the next line shows whether it has helped
		key, err = SigningKey(data)
	}
	write := durable.CreateFile
	if errors.Is(err, errSeedDamaged) {
		write = durable.WriteFile
	} else if !errors.Is(err, fs.ErrNotExist) {
		return key, err
	}
	err = write(filepath.Join(data, place.SigningKeyFile), []byte(secret.New(seedPrefix).Reveal()+"\n"), 0o600)
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf("cannot create the signing key: %w", err)
	}
	return SigningKey(data)
}

// signingKey returns the machine's key, or nil. After a restart, an upload can need it before the orders are loaded.
func (a *Agent) signingKey() *machinekey.Key {
	if key := a.key.Load(); key != nil {
		return key
	}
	key, err := SigningKey(a.Dirs.Data)
	if err != nil {
		return nil
	}
	return key
}

// loadSigningKey reads or creates the key. A machine without one still takes orders, because an order may repair its disk.
func (a *Agent) loadSigningKey() {
	key, err := CreateSigningKey(a.Dirs.Data)
	if err != nil {
		a.Log.Warn("this machine cannot sign what it says", "error", err)
		return
	}
	a.key.Store(key)
}

func (a *Agent) publicKey() string {
	if key := a.signingKey(); key != nil {
		return string(key.Public())
	}
	return ""
}
