// Package signers keeps the public keys whose signatures this machine accepts (R37).
//
// There are two lists. The keys in the file `signers` can sign orders, and statements that change the plane's
// URL or trust roots. The keys in the file `order-signers` can only sign orders. An orders-only key, such as
// one that a server uses for nightly jobs, therefore cannot move the machine to another plane.
//
// Both files have the format of authorized_keys. Every call rereads them, so that a removed key is no longer
// accepted. Only commands that run on the machine itself change the files.
package signers

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/artifact"
	"fleet.example/fleet/core/durable"
	"fleet.example/fleet/core/place"
	"fleet.example/fleet/core/textfile"
	"fleet.example/fleet/core/wire"
)

const (
	maxFile = 1 << 20
	maxKeys = 4096 // limit for each signers file
)

// `file` returns the path of the `signers` file, or of `order-signers` if ordersOnly is true.
func file(data string, ordersOnly bool) string {
	if ordersOnly {
		return filepath.Join(data, place.OrderSignersFile)
	}
	return filepath.Join(data, place.SignersFile)
}

// read returns the keys in the `signers` file, or in `order-signers` if ordersOnly is true.
func read(data string, ordersOnly bool) ([]wire.Signer, error) {
	b, err := durable.ReadPrivate(file(data, ordersOnly), maxFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the signers: %w", err)
	}
	keys, err := parse(b, ordersOnly)
	if err != nil {
		return nil, fmt.Errorf("cannot read the signers: %s: %w", file(data, ordersOnly), err)
	}
	return keys, nil
}

// parse reads public keys in the format of authorized_keys, one per line.
func parse(b []byte, ordersOnly bool) (keys []wire.Signer, err error) {
	for n, line := range bytes.Split(textfile.Decode(b), []byte("\n")) {
		if line = bytes.TrimSpace(line); len(line) == 0 || line[0] == '#' {
			continue
		}
		k, comment, _, _, err := ssh.ParseAuthorizedKey(line)
		if err != nil {
			return nil, fmt.Errorf("line %d is not a public key", n+1)
		}
		keys = append(keys, wire.Signer{Fingerprint: ssh.FingerprintSHA256(k), Comment: comment, OrdersOnly: ordersOnly,
			Key: strings.TrimSpace(string(ssh.MarshalAuthorizedKey(k)))})
	}
	return keys, nil
}

// List returns the keys in the files `signers` and `order-signers`. A key that is in both files is returned
// once, without the orders-only restriction.
func List(data string) ([]wire.Signer, error) {
	all, err := read(data, false)
	if err != nil {
		return nil, err
	}
	only, err := read(data, true)
	if err != nil {
		return nil, err
	}
	for _, s := range only {
		if !has(all, s.Fingerprint) {
			all = append(all, s)
		}
	}
	return all, nil
}

func has(keys []wire.Signer, fingerprint string) bool {
	return slices.ContainsFunc(keys, func(s wire.Signer) bool { return s.Fingerprint == fingerprint })
}

// ForOrders returns the keys that can sign orders.
func ForOrders(data string) (artifact.Signers, error) {
	all, err := List(data)
	if err != nil {
		return nil, err
	}
	var keys strings.Builder
	for _, s := range all {
		keys.WriteString(s.Key + "\n")
	}
	return artifact.ParseSigners([]byte(keys.String()))
}

// Add adds public keys to the `signers` file, or to `order-signers` if ordersOnly is true. It returns the keys
// that were not already in that file.
func Add(data string, keys []byte, ordersOnly bool) (added []wire.Signer, err error) {
	return AddAt(data, keys, ordersOnly, Now)
}

// AddAt is like Add, for a change that a person asked for earlier. It adds nothing if a key was removed since.
func AddAt(data string, keys []byte, ordersOnly bool, number Number) (added []wire.Signer, err error) {
	more, err := parse(keys, ordersOnly)
	if err != nil {
		return nil, err
	}
	unlock, err := credential.Dir(data).Lock()
	if err != nil {
		return nil, err
	}
	defer unlock()
	if err := checkNotRemoved(data, more, number); err != nil {
		return nil, err
	}
	err = change(data, ordersOnly, func(have []wire.Signer) []wire.Signer {
		for _, s := range more {
			if !has(have, s.Fingerprint) {
				have, added = append(have, s), append(added, s)
			}
		}
		return have
	})
	return added, err
}

// Remove deletes the keys with these fingerprints from `signers` and `order-signers`. It returns the
// fingerprints that it did not find.
func Remove(data string, fingerprints []string, number Number) (missing []string, err error) {
	unlock, err := credential.Dir(data).Lock()
	if err != nil {
		return nil, err
	}
	defer unlock()
	unrecorded := recordRemoval(data, fingerprints, number) // the keys go even without the record
	all, err := List(data)
	if err != nil {
		return nil, err
	}
	for _, f := range fingerprints {
		if !has(all, f) {
			missing = append(missing, f)
		}
	}
	for _, ordersOnly := range []bool{false, true} {
		err := change(data, ordersOnly, func(have []wire.Signer) []wire.Signer {
			return slices.DeleteFunc(have, func(s wire.Signer) bool { return slices.Contains(fingerprints, s.Fingerprint) })
		})
		if err != nil {
			return nil, err
		}
	}
	return missing, unrecorded
}

// change applies f to the keys in one signers file and saves the result. The function may add or remove keys,
// but not both, because the file is rewritten only if the number of keys changes. The caller holds the lock.
func change(data string, ordersOnly bool, f func([]wire.Signer) []wire.Signer) error {
	have, err := read(data, ordersOnly)
	if err != nil {
		return err
	}
	keys := f(slices.Clone(have))
	if len(keys) == len(have) {
		return nil
	}
	if len(keys) > maxKeys {
		return fmt.Errorf("too many signers (limit %d)", maxKeys)
	}
	var b strings.Builder
	for _, s := range keys {
		b.WriteString(strings.TrimSpace(s.Key+" "+s.Comment) + "\n")
	}
	if b.Len() > maxFile { // read rejects a larger file, so even Remove could not shrink it again
		return fmt.Errorf("the list of signers is too large (limit %d bytes)", maxFile)
	}
	if err := durable.WriteFile(file(data, ordersOnly), []byte(b.String()), 0o600); err != nil {
		return fmt.Errorf("cannot write the signers: %w", err)
	}
	return nil
}
