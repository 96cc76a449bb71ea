// Package sshsetup keeps the files with which plain ssh reaches machines as NAME.SUFFIX: a host key for the proxy, its known_hosts,
// and for each suffix a file of settings and a script that starts fleet.
//
// Invariants:
//
//   - A suffix leads to one plane, which a later login does not change.
//   - Only Include and Exclude change a user's file, and only by one line.
//   - The settings match no name that could leave the quotes of the ProxyCommand, and contain no text from a machine except valid names.
package sshsetup

import (
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/system/durable"
)

// AnyAccount is the user name that stands for the machine's own account. ssh always sends a name.
const AnyAccount = "fleet"

// DefaultSuffix is the suffix whose settings also match bare machine IDs.
const DefaultSuffix = "fleet"

// validSuffix has no dot, because *.fleet would also match *.acme.fleet.
var validSuffix = regexp.MustCompile(`^[a-z][a-z0-9-]{0,62}$`)

// Setup is the set of names with one suffix.
type Setup struct{ dir, suffix string }

// Open takes fleet's state directory. It reads and creates nothing.
func Open(state, suffix string) (Setup, error) {
	if !validSuffix.MatchString(suffix) {
		return Setup{}, fault.Usagef("--suffix must consist of lowercase letters, digits and hyphens")
	}
	return Setup{dir: dirIn(state), suffix: suffix}, nil
}

func dirIn(state string) string { return filepath.Join(state, "ssh") }

// Path returns the path of the settings.
func (s Setup) Path() string { return filepath.Join(s.dir, s.suffix+".conf") }

// HostKey returns the proxy's host key. It creates the key and its known_hosts if they are missing.
func (s Setup) HostKey() (ssh.Signer, error) {
	path := filepath.Join(s.dir, "host-key")
	seed, err := durable.ReadPrivate(path, ed25519.SeedSize)
	if errors.Is(err, fs.ErrNotExist) {
		seed = make([]byte, ed25519.SeedSize)
		rand.Read(seed)
		if err = errors.Join(os.MkdirAll(s.dir, 0o700), durable.WriteNewFile(path, seed, 0o600)); errors.Is(err, fs.ErrExist) {
			seed, err = durable.ReadPrivate(path, ed25519.SeedSize)
		}
	}
	if err != nil {
		return nil, err
	}
	if len(seed) != ed25519.SeedSize {
		return nil, fmt.Errorf("%s is damaged; delete it", path)
	}

	key, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(seed))
	if err != nil {
		return nil, err
	}

	line := sshconfig.OwnProxyKeyAlias + " " + string(ssh.MarshalAuthorizedKey(key.PublicKey()))
	return key, durable.WriteIfChanged(filepath.Join(s.dir, "known_hosts"), []byte(line), 0o600)
}
